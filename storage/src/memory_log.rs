//! The log in memory, for tests and as the reference the disk engine is compared with.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::log::{LogEngine, LogHead, LogOp, select};
use riftmesh_base::mutex::Mutex;

#[derive(Debug, Clone, Default)]
struct Content {
    head: LogHead,
    entries: BTreeMap<u64, Vec<u8>>,
}

#[derive(Debug, Default)]
pub struct MemoryLog(Mutex<Content>);

impl Clone for MemoryLog {
    /// Returns an independent copy.
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }
}

impl LogEngine for MemoryLog {
    fn head(&self) -> Result<LogHead> {
        Ok(self.0.lock().head.clone())
    }

    fn write(&self, ops: &[LogOp]) -> Result<()> {
        let mut content = self.0.lock();
        let mut head = content.head.clone();
        ops.iter().try_for_each(|op| head.apply(op))?;
        content.head = head;
        for op in ops {
            match op {
                LogOp::Append { index, bytes } => {
                    content.entries.insert(*index, bytes.clone());
                }
                LogOp::TruncateFrom(from) => drop(content.entries.split_off(from)),
                LogOp::Purge(point) => {
                    content.entries = content.entries.split_off(&(point.index + 1));
                }
                LogOp::Vote(_) | LogOp::Committed(_) => {}
            }
        }
        Ok(())
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>> {
        let content = self.0.lock();
        let selected = select(&content.entries, from..to, bytes_max, Vec::len);
        Ok(selected.map(|(at, entry)| (*at, entry.clone())).collect())
    }
}
