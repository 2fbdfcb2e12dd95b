//! The API keys that a server accepts, and their sources.

pub mod file;
pub mod ring;
#[cfg(test)]
pub(crate) mod test_keys;
