//! The API keys that a server accepts, and their sources.

pub mod file;
pub mod ring;
#[cfg(test)]
pub mod test_keys;
