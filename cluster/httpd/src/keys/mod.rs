//! The API keys that a server accepts, and their sources.

pub mod file;
pub mod ring;
mod sources;
#[cfg(test)]
pub mod test_keys;
