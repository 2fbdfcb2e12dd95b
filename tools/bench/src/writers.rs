//! The load that the voters and etcd get: each caller writes its own key again as soon as its last write is confirmed.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{Figures, quantile};

/// The connections to the leader, which the callers share.
pub const CONNECTIONS: usize = 8;
pub const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

pub fn key(caller: usize) -> String {
    format!("bench/{caller}")
}

/// Calls `write` with the number of each caller for `length`. A failed write fails the turn.
pub async fn measure<W: Future<Output = anyhow::Result<()>> + Send>(
    callers: u16,
    length: Duration,
    write: impl Fn(usize) -> W + Clone + Send + 'static,
) -> anyhow::Result<Figures> {
    let (begin, mut tasks) = (Instant::now(), JoinSet::new());
    for caller in 0..usize::from(callers) {
        let write = write.clone();
        tasks.spawn(async move {
            let mut times = Vec::new();
            while begin.elapsed() < length {
                let sent = Instant::now();
                write(caller).await?;
                times.push(sent.elapsed().as_secs_f64() * 1e3);
            }
            anyhow::Ok(times)
        });
    }
    let mut times = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        times.extend(ended??);
    }
    let seconds = begin.elapsed().as_secs_f64();
    Ok(Figures::from([
        ("commits_per_second", times.len() as f64 / seconds),
        ("commit_p99_ms", quantile(times.clone(), 0.99)),
        ("commit_p50_ms", quantile(times, 0.5)),
    ]))
}
