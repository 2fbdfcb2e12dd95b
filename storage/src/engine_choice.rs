//! Selects the log engine and migrates a log between engines.

use std::path::Path;
use std::sync::Arc;

use crate::directory_swap;
use crate::error::Result;
use crate::log::{LogEngine, LogOp, each_batch};
use crate::segments::{self, SegmentLog};
use crate::sled_log::{self, SledLog};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogKind {
    Sled,
    Segments,
}

impl LogKind {
    pub fn named(name: &str) -> Option<Self> {
        let mut all = [Self::Sled, Self::Segments].into_iter();
        all.find(|kind| kind.name() == name)
    }

    /// Returns the engine's user-facing name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Segments => "segments",
        }
    }

    fn found(path: &Path) -> Option<Self> {
        if segments::exists_in(path) {
            return Some(Self::Segments);
        }
        sled_log::exists_in(path).then_some(Self::Sled)
    }

    fn open(self, path: &Path) -> Result<Arc<dyn LogEngine>> {
        Ok(match self {
            Self::Sled => Arc::new(SledLog::open(path)?),
            Self::Segments => Arc::new(SegmentLog::open(path)?),
        })
    }
}

/// Opens the log in `path`, creating it if needed. If `wanted` differs from the engine that wrote the log, the log is
/// migrated first. A failed migration leaves the original in place. Without `wanted`, an existing log keeps its engine
/// and a new log uses sled.
pub fn open_log(path: &Path, wanted: Option<LogKind>) -> Result<Arc<dyn LogEngine>> {
    directory_swap::finish(path)?;
    let found = LogKind::found(path);
    let kind = wanted.or(found).unwrap_or(LogKind::Sled);
    if let Some(found) = found.filter(|found| *found != kind) {
        tracing::info!(path = %path.display(), from = found.name(), to = kind.name(), "moving the log to another engine");
        move_log(path, found, kind)?;
    }
    kind.open(path)
}

fn move_log(path: &Path, from: LogKind, to: LogKind) -> Result<()> {
    let fresh = directory_swap::begin(path)?;
    copy(&*from.open(path)?, path, &*to.open(&fresh)?)?;
    // One of the two engines is sled, whose background threads outlive it.
    sled_log::wait_for_release(if from == LogKind::Sled { path } else { &fresh })?;
    directory_swap::put(&fresh, path)
}

/// Copies the log `from`, which is stored at `path`, into the empty log `to`.
fn copy(from: &dyn LogEngine, path: &Path, to: &dyn LogEngine) -> Result<()> {
    let head = from.head()?;
    let rest = [
        head.purged.map(LogOp::Purge),
        head.vote.map(LogOp::Vote),
        head.committed.map(LogOp::Committed),
    ];
    to.write(&rest.into_iter().flatten().collect::<Vec<_>>())?;
    each_batch(from, path, |batch| {
        let append = |(index, bytes)| LogOp::Append { index, bytes };
        to.write(&batch.into_iter().map(append).collect::<Vec<_>>())
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    use crate::log_suite::{Model, append, purge};

    const KINDS: [LogKind; 2] = [LogKind::Sled, LogKind::Segments];

    fn filled(path: &Path, kind: LogKind) -> Model {
        let log = open_log(path, Some(kind)).unwrap();
        let entry = |index| append(index, vec![index as u8; 1 << 20]);
        for index in 1..=12 {
            log.write(&[entry(index)]).unwrap();
        }
        log.write(&[
            LogOp::Vote(b"term 2".to_vec()),
            LogOp::Committed(b"nine".to_vec()),
            purge(3, "three"),
        ])
        .unwrap();
        Model::of(&*log)
    }

    /// A log migrates in both directions without loss and keeps its engine if none is requested.
    #[test]
    fn a_log_moves_to_another_engine() {
        for (from, to) in [KINDS, [KINDS[1], KINDS[0]]].map(Into::into) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("log");
            let content = filled(&path, from);
            for (wanted, kept) in [(None, from), (Some(to), to), (None, to), (Some(from), from)] {
                assert_eq!(Model::of(&*open_log(&path, wanted).unwrap()), content);
                assert_eq!(LogKind::found(&path), Some(kept));
            }
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    /// A crash during migration leaves the old log, and the next open migrates it again.
    #[test]
    fn interrupted_migration_restarts() {
        for (from, to) in [KINDS, [KINDS[1], KINDS[0]]].map(Into::into) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("log");
            let content = filled(&path, from);
            drop(to.open(&directory_swap::begin(&path).unwrap()).unwrap());
            assert_eq!(Model::of(&*open_log(&path, None).unwrap()), content);
            if from == LogKind::Sled {
                sled_log::wait_for_release(&path).unwrap();
            }
            fs::rename(&path, path.with_extension("old")).unwrap();
            assert_eq!(Model::of(&*open_log(&path, Some(to)).unwrap()), content);
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn a_new_log_is_on_sled() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        drop(open_log(&path, None).unwrap());
        assert_eq!(LogKind::found(&path), Some(LogKind::Sled));
    }
}
