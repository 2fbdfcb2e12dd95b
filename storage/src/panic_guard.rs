//! Converts panics into errors. sled panics on some kinds of file corruption. The process is otherwise healthy, so the
//! node should report the damaged file instead of crashing.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::error::{Result, StorageError};

thread_local! {
    static CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Returns true if a panic on this thread would now be caught and converted into an error. A panic hook that prints or
/// exits should ignore such panics.
pub fn is_panic_caught() -> bool {
    CAUGHT.get()
}

/// Runs `open` and reports a panic as damage to `path`. No state that `open` touched is used after a panic.
pub(crate) fn catch_panic<T>(path: &Path, open: impl FnOnce() -> Result<T>) -> Result<T> {
    CAUGHT.set(true);
    let outcome = catch_unwind(AssertUnwindSafe(open));
    CAUGHT.set(false);
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref().map(String::as_str));
        let (text, advice) = (text.unwrap_or_default(), StorageError::REPLACE);
        let reason = format!("sled panicked while reading it ({text}). {advice}");
        Err(StorageError::damaged(path, reason))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error names the damaged directory, and `is_panic_caught` is true only inside the guard.
    #[test]
    fn panics_become_errors() {
        let number = 7;
        let outcome: Result<(), _> = catch_panic(Path::new("log"), || panic!("page {number}"));
        let error = outcome.unwrap_err().to_string();
        let begin = "log is damaged: sled panicked while reading it (page 7). Remove this node";
        assert!(error.starts_with(begin), "{error}");
        assert!(!is_panic_caught());
        assert!(catch_panic(Path::new("log"), || Ok(is_panic_caught())).unwrap());
    }
}
