//! A small durable value, stored in its own file next to the log.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use riftmesh_base::codec::{open, seal};
use riftmesh_base::{DecodeError, decode, encode};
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
    /// `None` for an in-memory value.
    file: Option<PathBuf>,
    magic: [u8; 4],
    value: Mutex<T>,
    /// Serializes writers. It is separate from `value` so that reads do not wait for the disk.
    writing: Mutex<()>,
}

impl<T: Serialize + DeserializeOwned + Clone + Default> DurableValue<T> {
    /// Loads the value from `file`, which is sealed with `magic`. Uses the default if the file is missing.
    pub fn open(file: PathBuf, magic: [u8; 4]) -> Result<Self, StorageError> {
        let value = match durable::read_file(&HostDisk, &file)? {
            Some(bytes) => read(magic, &bytes).map_err(|e| StorageError::damaged(&file, e))?,
            None => T::default(),
        };
        Ok(Self(Arc::new(Shared {
            file: Some(file),
            magic,
            value: Mutex::new(value),
            writing: Mutex::default(),
        })))
    }

    /// Returns an independent in-memory copy.
    pub fn copy(&self) -> Self {
        Self(Arc::new(Shared {
            file: None,
            magic: self.0.magic,
            value: Mutex::new(self.get()),
            writing: Mutex::default(),
        }))
    }

    fn value(&self) -> MutexGuard<'_, T> {
        self.0.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self) -> T {
        self.value().clone()
    }

    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.value())
    }

    /// Durably replaces the value with the result of `next`, unless that is `None`. A failure leaves the value
    /// unchanged.
    pub fn change(&self, next: impl FnOnce(&T) -> Option<T>) -> Result<(), StorageError> {
        let writing = self.0.writing.lock();
        let _writing = writing.unwrap_or_else(PoisonError::into_inner);
        let Some(next) = self.read(next) else {
            return Ok(());
        };
        if let Some(file) = &self.0.file {
            let bytes = seal(self.0.magic, VERSION, &encode(&next));
            durable::replace_file(&HostDisk, file, &[&bytes])?;
        }
        *self.value() = next;
        Ok(())
    }
}

impl<T: Serialize + DeserializeOwned + Clone + Default + Send + 'static> DurableValue<T> {
    /// Like [`DurableValue::change`], but runs on the blocking pool.
    pub async fn change_async(
        &self,
        next: impl FnOnce(&T) -> Option<T> + Send + 'static,
    ) -> Result<(), StorageError> {
        if self.0.file.is_none() {
            return self.change(next);
        }
        let kept = self.clone();
        let written = tokio::task::spawn_blocking(move || kept.change(next)).await;
        written.unwrap_or_else(|error| Err(StorageError::Stopped(error.to_string())))
    }
}

fn read<T: DeserializeOwned>(magic: [u8; 4], bytes: &[u8]) -> Result<T, DecodeError> {
    let (payload, _) = open(magic, VERSION, bytes)?;
    decode(payload)
}
