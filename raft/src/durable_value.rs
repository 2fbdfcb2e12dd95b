//! A small durable value, stored in its own file next to the log.

use std::path::PathBuf;
use std::sync::Arc;

use riftmesh_base::codec::{open, seal};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{decode, encode};
use riftmesh_storage::disk::HostDisk;
use riftmesh_storage::{StorageError, durable};
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u16 = 1;

/// A value backed by a file, or only by memory in tests. Clones share the value.
#[derive(Debug, Clone, Default)]
pub(crate) struct DurableValue<T>(Arc<Shared<T>>);

#[derive(Debug, Default)]
struct Shared<T> {
    /// The file and the magic with which it is sealed. `None` for an in-memory value.
    file: Option<(PathBuf, [u8; 4])>,
    value: Mutex<T>,
    /// Serializes writers. It is separate from `value` so that reads do not wait for the disk.
    writing: Mutex<()>,
}

impl<T: Serialize + DeserializeOwned + Clone + Default + PartialEq + Send + 'static>
    DurableValue<T>
{
    /// Loads the value from `file`, which is sealed with `magic`. Uses the default if the file is missing.
    pub fn open(file: PathBuf, magic: [u8; 4]) -> Result<Self, StorageError> {
        let value = match durable::read_file(&HostDisk, &file)? {
            Some(bytes) => open(magic, VERSION, &bytes)
                .and_then(|(payload, _)| decode(payload))
                .map_err(|e| StorageError::damaged(&file, e))?,
            None => T::default(),
        };
        Ok(Self(Arc::new(Shared {
            file: Some((file, magic)),
            value: Mutex::new(value),
            writing: Mutex::default(),
        })))
    }

    /// Returns an independent in-memory copy.
    pub fn copy(&self) -> Self {
        Self(Arc::new(Shared {
            value: Mutex::new(self.read(T::clone)),
            ..Shared::default()
        }))
    }

    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.0.value.lock())
    }

    /// Edits the value, and writes it durably if it has changed. A failure leaves the value unchanged.
    pub fn change(&self, edit: impl FnOnce(&mut T)) -> Result<(), StorageError> {
        let _writing = self.0.writing.lock();
        let mut next = self.read(T::clone);
        edit(&mut next);
        if self.read(|value| *value == next) {
            return Ok(());
        }
        if let Some((file, magic)) = &self.0.file {
            let bytes = seal(*magic, VERSION, &encode(&next));
            durable::replace_file(&HostDisk, file, &[&bytes])?;
        }
        *self.0.value.lock() = next;
        Ok(())
    }

    /// Like [`DurableValue::change`], but runs on the blocking pool.
    pub async fn change_async(
        &self,
        edit: impl FnOnce(&mut T) + Send + 'static,
    ) -> Result<(), StorageError> {
        if self.0.file.is_none() {
            return self.change(edit);
        }
        let kept = self.clone();
        let written = tokio::task::spawn_blocking(move || kept.change(edit)).await;
        written.unwrap_or_else(|error| Err(StorageError::Stopped(error.to_string())))
    }
}
