//! The leader's scheduler: keeps the queue filled, requests promotion verdicts and does maintenance. Session expiry is
//! in `sessions`.
//!
//! Planning is a pure function. The driver copies its input from the applied state and proposes the result. Losing
//! leadership during a round is harmless, because unique keys and compare-and-set make rounds idempotent.

pub(crate) mod roster;
