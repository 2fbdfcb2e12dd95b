//! The memory of a program with all its processes, and their rank when the machine runs out of it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_base::build::uses_linux;
use riftmesh_base::mutex::Mutex;
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

/// Jobs run at low priority, so that heartbeats and interactive programs go first.
const NICE: i32 = 10;
const OOM_SCORE_FILE: &str = "/proc/self/oom_score_adj";

const TABLE_LIFE_MIN: Duration = Duration::from_millis(50);
/// A table serves all jobs for this many times as long as reading it took.
const TABLE_LIFE_FACTOR: u32 = 20;
/// The same for an exact figure that only the peak needs. Its cost grows with the memory.
const EXACT_LIFE_FACTOR: u32 = 200;

/// Makes a node's child yield the processor to the node, and die before it when memory runs out. It never lowers the
/// score, which would need privileges.
pub fn lower_priority(oom_score: u16) -> io::Result<()> {
    rustix::process::nice(NICE)?;
    if !uses_linux() {
        return Ok(());
    }
    let current = std::fs::read_to_string(OOM_SCORE_FILE)?;
    match current.trim().parse::<i32>() {
        Ok(score) if score >= oom_score.into() => Ok(()),
        _ => std::fs::write(OOM_SCORE_FILE, oom_score.to_string()),
    }
}

/// The children of each process, with their resident bytes.
type Children = BTreeMap<u32, Vec<(u32, u64)>>;

/// The machine's processes as they were a moment ago. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct ProcessTable(Arc<Mutex<Option<(Instant, Children)>>>);

impl ProcessTable {
    fn descendants(&self, ancestor: u32) -> Vec<(u32, u64)> {
        let (mut known, began) = (self.0.lock(), Instant::now());
        known.take_if(|(until, _)| *until <= began);
        let (_, children) = known.get_or_insert_with(|| {
            let children = read_children();
            let life = TABLE_LIFE_MIN.max(began.elapsed() * TABLE_LIFE_FACTOR);
            (began + life, children)
        });
        let (mut found, mut open) = (BTreeMap::new(), vec![ancestor]);
        while let Some(parent) = open.pop() {
            for &(child, bytes) in children.get(&parent).into_iter().flatten() {
                // The table is not of one instant, so a reused id could close a circle.
                open.extend(found.insert(child, bytes).is_none().then_some(child));
            }
        }
        Vec::from_iter(found)
    }
}

fn read_children() -> Children {
    let mut children = Children::new();
    if let Ok(mut system) = System::new() {
        let kind = ProcessRefreshKind::nothing().without_tasks().with_memory();
        system.refresh_processes_specifics(ProcessesToUpdate::All, true, kind);
        for (pid, process) in system.processes() {
            let parent = process.parent().map_or(0, sysinfo::Pid::as_u32);
            let siblings = children.entry(parent).or_default();
            siblings.push((pid.as_u32(), process.memory()));
        }
    }
    children
}

/// Returns the bytes that the kernel could not drop for a process. A page that several share counts once among them,
/// and a mapped file not at all.
fn own_bytes(pid: u32) -> u64 {
    // A process that has ended has none.
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let kibibytes = text.lines().filter_map(|line| {
        let (name, value) = line.strip_suffix(" kB")?.split_once(':')?;
        let counts = matches!(name, "Pss_Anon" | "Pss_Shmem");
        value.trim().parse::<u64>().ok().filter(|_| counts)
    });
    kibibytes.sum::<u64>() << 10
}

/// Follows the memory of one job.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemoryWatch {
    /// The most bytes that it may use.
    pub limit: Option<u64>,
    pub peak: u64,
    rests_until: Option<Instant>,
}

impl MemoryWatch {
    pub fn new(limit: Option<u64>) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// Measures the processes below a reaper, and returns true if they have passed the limit. It blocks.
    pub fn is_over_limit(&mut self, table: &ProcessTable, reaper: u32) -> bool {
        let (processes, limit) = (table.descendants(reaper), self.limit.unwrap_or(u64::MAX));
        let (resident, began) = (processes.iter().map(|it| it.1).sum(), Instant::now());
        let is_due = self.rests_until.is_none_or(|end| end <= began);
        if !uses_linux() {
            self.peak = self.peak.max(resident);
        } else if resident > self.peak && (is_due || resident > limit) {
            let own = processes.iter().map(|(pid, _)| own_bytes(*pid));
            self.peak = self.peak.max(own.sum());
            self.rests_until = Some(began + began.elapsed() * EXACT_LIFE_FACTOR);
        }
        self.peak > limit
    }
}
