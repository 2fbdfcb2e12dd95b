//! A size-limited log with one line per frame.

use std::fmt;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::rule::Fate;

pub const FRAMES_FILE: &str = "frames.log";
/// The size limit of the file, enough for over a million frames.
const BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    Passed,
    Late,
    Twice,
    Flipped,
    /// Dropped by a partition.
    Cut,
    TooLong,
    /// Dropped at random.
    Lost,
}

const TREATMENTS: [(Treatment, &str); 7] = [
    (Treatment::Passed, "passed"),
    (Treatment::Late, "late"),
    (Treatment::Twice, "twice"),
    (Treatment::Flipped, "flipped"),
    (Treatment::Cut, "cut"),
    (Treatment::TooLong, "too-long"),
    (Treatment::Lost, "lost"),
];

impl Treatment {
    pub fn arrives(self) -> bool {
        !matches!(self, Self::Cut | Self::TooLong | Self::Lost)
    }
}

impl fmt::Display for Treatment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = TREATMENTS.iter().find(|(of, _)| of == self);
        f.pad(entry.map_or("unnamed", |(_, name)| name))
    }
}

/// One frame on one link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameRecord {
    /// The send time, in microseconds since the run started.
    pub at_us: u64,
    pub from: usize,
    pub to: usize,
    pub bytes: usize,
    pub treatment: Treatment,
    /// The delivery delay in microseconds, or 0 for a dropped frame.
    pub after_us: u64,
}

impl FrameRecord {
    /// Creates the record of a frame sent at time `at` of the run.
    pub fn new(at: Duration, link: (usize, usize), bytes: usize, fate: &Fate) -> Self {
        let (treatment, after) = match fate {
            Fate::Cut => (Treatment::Cut, Duration::ZERO),
            Fate::TooLong => (Treatment::TooLong, Duration::ZERO),
            Fate::Lost => (Treatment::Lost, Duration::ZERO),
            Fate::Passes {
                after, again, flip, ..
            } => {
                let treatment = match (flip, again, after.is_zero()) {
                    (Some(_), ..) => Treatment::Flipped,
                    (None, Some(_), _) => Treatment::Twice,
                    (None, None, false) => Treatment::Late,
                    (None, None, true) => Treatment::Passed,
                };
                (treatment, *after)
            }
        };
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Self {
            at_us: us(at),
            from: link.0,
            to: link.1,
            bytes,
            treatment,
            after_us: us(after),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<_> = line.split(' ').collect();
        let [at, from, to, bytes, treatment, after] = fields[..] else {
            return None;
        };
        let (treatment, _) = TREATMENTS
            .into_iter()
            .find(|(_, name)| *name == treatment)?;
        Some(Self {
            at_us: at.parse().ok()?,
            from: from.parse().ok()?,
            to: to.parse().ok()?,
            bytes: bytes.parse().ok()?,
            treatment,
            after_us: after.parse().ok()?,
        })
    }
}

impl fmt::Display for FrameRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at_us,
            from,
            to,
            bytes,
            treatment,
            after_us,
        } = self;
        write!(f, "{at_us} {from} {to} {bytes} {treatment} {after_us}")
    }
}

pub struct FrameLog {
    began: Instant,
    file: BufWriter<File>,
    bytes_left: usize,
}

impl FrameLog {
    /// Creates the log in `folder`, with times relative to `began`. The first line lists the node names by number.
    pub fn create(folder: &Path, began: Instant, names: &[&str]) -> anyhow::Result<Self> {
        let path = folder.join(FRAMES_FILE);
        let file =
            File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut file = BufWriter::new(file);
        writeln!(file, "{}", names.join(" "))?;
        Ok(Self {
            began,
            file,
            bytes_left: BYTES_MAX,
        })
    }

    /// Logs a frame that is being sent now.
    pub fn record(&mut self, link: (usize, usize), bytes: usize, fate: &Fate) {
        let line = FrameRecord::new(self.began.elapsed(), link, bytes, fate).to_string();
        if line.len() < self.bytes_left {
            self.bytes_left -= line.len() + 1;
            if let Err(error) = writeln!(self.file, "{line}") {
                tracing::warn!(%error, "failed to write the frame log; disabling it");
                self.bytes_left = 0;
            }
        }
    }
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Frames {
    pub names: Vec<String>,
    /// The frames, roughly in send order.
    pub frames: Vec<FrameRecord>,
}

impl Frames {
    /// Reads the frames sent in `from_us..to_us`, ignoring a truncated last line.
    pub fn read(folder: &Path, from_us: u64, to_us: u64) -> anyhow::Result<Self> {
        let path = folder.join(FRAMES_FILE);
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let mut lines = text.lines();
        let names = lines.next().unwrap_or_default().split(' ');
        let frames = lines.filter_map(FrameRecord::parse);
        Ok(Self {
            names: names.map(str::to_owned).collect(),
            frames: frames
                .filter(|frame| (from_us..to_us).contains(&frame.at_us))
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let names = ["v1", "v2"];
        let mut log = FrameLog::create(folder.path(), Instant::now(), &names).unwrap();
        let late = Fate::Passes {
            after: Duration::from_millis(3),
            again: None,
            held_back: false,
            flip: None,
        };
        log.record((0, 1), 60, &late);
        log.record((1, 0), 1_400, &Fate::Cut);
        drop(log);
        let read = Frames::read(folder.path(), 0, u64::MAX).unwrap();
        assert_eq!(read.names, names);
        let [first, second] = read.frames[..] else {
            panic!("{read:?}");
        };
        assert_eq!((first.treatment, first.after_us), (Treatment::Late, 3_000));
        assert_eq!((second.from, second.bytes), (1, 1_400));
        assert!(first.treatment.arrives() && !second.treatment.arrives());
        assert_eq!(Frames::read(folder.path(), 0, 0).unwrap().frames, []);
    }

    #[test]
    fn the_log_is_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let mut log = FrameLog::create(folder.path(), Instant::now(), &["v1"]).unwrap();
        log.bytes_left = 60;
        for _ in 0..100 {
            log.record((0, 0), 60, &Fate::Lost);
        }
        drop(log);
        let length = std::fs::metadata(folder.path().join(FRAMES_FILE))
            .unwrap()
            .len();
        assert!(length <= 63, "{length}");
    }
}
