//! The routes for games, models, matches and moves, and the pages.

pub mod data;
pub mod models;
pub mod pages;
pub mod play;
