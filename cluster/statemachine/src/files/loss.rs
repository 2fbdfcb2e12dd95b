//! The one answer to "what would be lost", over the whole table of files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, NodeId};

use super::{FileClass, FileOwner, FileRecord};
use crate::state::State;

/// The jobs that the text of a loss names.
const JOBS_NAMED_MAX: usize = 3;

/// The files that have no copy, and whose they are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileLoss {
    pub files: BTreeSet<BlobHash>,
    /// The same files by class and loser, the most valuable first. A file with several owners is in several parts.
    pub parts: Vec<LossPart>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loser {
    Configuration(ConfigurationName),
    /// A tenant. The default tenant's name is empty.
    Tenant(String),
    /// The queue, whose unfinished jobs have checkpoints.
    Queue,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossPart {
    pub class: FileClass,
    pub loser: Loser,
    pub files: BTreeSet<BlobHash>,
    pub bytes: u64,
    /// The jobs and arrays that name them.
    pub jobs: BTreeSet<JobId>,
}

impl State {
    /// Returns what is lost if only the files for which `has_copy` is true remain.
    ///
    /// Two kinds of files are nobody's loss: a merged file whose parts are still listed, and an upload that no job
    /// names and no store has, such as the output of an attempt that died before its end.
    pub fn loss(&self, has_copy: impl Fn(BlobHash, &FileRecord) -> bool) -> FileLoss {
        let table = self.file_table();
        let lacking = table
            .iter()
            .filter(|(file, record)| !has_copy(*file, record));
        let lacking: BTreeMap<_, _> = lacking.collect();
        let mut users = BTreeMap::<_, Vec<JobId>>::new();
        let is_tenant = |owner: &FileOwner| owner.class() == FileClass::Task;
        if lacking.values().any(|it| it.owners.iter().any(is_tenant)) {
            for job in self.queue.records() {
                let own = self.uploads_of(job).filter(|it| lacking.contains_key(it));
                for file in BTreeSet::from_iter(own) {
                    let key = (file, job.terms.tenant.as_str());
                    users.entry(key).or_default().push(job.id);
                }
            }
        }
        let (mut files, mut parts) = (BTreeSet::new(), BTreeMap::new());
        for (file, record) in lacking {
            let is_stored = record.holders.iter().any(|it| table.store(*it).is_some());
            for owner in &record.owners {
                let (loser, jobs) = match owner {
                    FileOwner::Merge(_) => continue,
                    FileOwner::Tenant(tenant) => match users.remove(&(file, tenant.as_str())) {
                        None if !is_stored => continue,
                        jobs => (Loser::Tenant(tenant.clone()), jobs.unwrap_or_default()),
                    },
                    FileOwner::Checkpoint(job) => (Loser::Queue, vec![*job]),
                    FileOwner::OldGames(name)
                    | FileOwner::Games(name)
                    | FileOwner::Network(name)
                    | FileOwner::Manifest(name, _) => {
                        (Loser::Configuration(name.clone()), Vec::new())
                    }
                };
                let class = owner.class();
                let part = parts
                    .entry((std::cmp::Reverse(class), loser.clone()))
                    .or_insert_with(|| LossPart {
                        class,
                        loser,
                        files: BTreeSet::new(),
                        bytes: 0,
                        jobs: BTreeSet::new(),
                    });
                part.files.insert(file);
                part.bytes = part.bytes.saturating_add(record.bytes);
                part.jobs.extend(jobs);
                files.insert(file);
            }
        }
        let parts = parts.into_values().collect();
        FileLoss { files, parts }
    }

    /// Returns the nodes that hold a file which would be lost if only the nodes remained for which `stays` is true.
    pub fn last_holders(&self, stays: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        let table = self.file_table();
        let stays = |node: &NodeId| stays(*node) && !self.is_node_draining(*node);
        let loss = self.loss(|_, record| record.holders.iter().any(stays));
        let holders = loss.files.into_iter().filter_map(|file| table.get(file));
        holders.flat_map(|it| it.holders.iter().copied()).collect()
    }

    /// True if the node is being drained. It may be switched off at any time, so no other node can rely on its copies.
    pub fn is_node_draining(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|entry| entry.draining)
    }
}

impl FileLoss {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }
}

/// Names the first parts in one line.
impl fmt::Display for FileLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PARTS_NAMED_MAX: usize = 4;
        let mut named: Vec<_> = self.parts.iter().map(ToString::to_string).collect();
        if named.len() > PARTS_NAMED_MAX {
            named.splice(PARTS_NAMED_MAX.., ["more".to_owned()]);
        }
        f.write_str(&named.join(" and "))
    }
}

/// Such as "2 files of tasks of tenant lab (j4, j7)".
impl fmt::Display for LossPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let contents = match self.class {
            FileClass::OldGames => "older games",
            FileClass::Merge => "merged games",
            FileClass::Games => "games",
            FileClass::Task => "tasks",
            FileClass::Checkpoint => "checkpoints",
            FileClass::Network => "networks",
        };
        let ending = if self.files.len() == 1 { "" } else { "s" };
        write!(f, "{} file{ending} of {contents}", self.files.len())?;
        match &self.loser {
            Loser::Configuration(name) => write!(f, " of {name}")?,
            Loser::Tenant(tenant) if !tenant.is_empty() => write!(f, " of tenant {tenant}")?,
            Loser::Tenant(_) | Loser::Queue => {}
        }
        let jobs = self.jobs.iter().take(JOBS_NAMED_MAX);
        let jobs = jobs.map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self.jobs.len().saturating_sub(JOBS_NAMED_MAX) {
            _ if jobs.is_empty() => Ok(()),
            0 => write!(f, " ({jobs})"),
            more => write!(f, " ({jobs} and {more} more)"),
        }
    }
}
