//! Answers the queries about models, games and progress.

pub mod facts;
pub mod progress;
