//! Checks fencing tokens in linearizable reads of the queue.

use std::collections::BTreeMap;

use super::all_reads;
use crate::history::History;
use crate::verdict::Finding;

/// Checks that a job's token and loss count never decrease, and that no two jobs share a token.
///
/// Reads are compared in completion order, and only if they do not overlap.
pub fn tokens_rise(history: &History) -> Finding {
    const PROPERTY: &str = "tokens rise";
    let mut reads = all_reads(history);
    reads.retain(|(_, queue)| queue.linearizable);
    reads.sort_by_key(|(operation, _)| operation.outcome.map(|event| event.index));

    let mut owners: BTreeMap<i64, i64> = BTreeMap::new();
    // Per job: the end index of the latest read, the highest token, and the highest loss count.
    let mut latest: BTreeMap<i64, (usize, i64, i64)> = BTreeMap::new();
    let mut rises = 0;
    for (operation, queue) in &reads {
        let (began, ended) = (
            operation.invoke.index,
            operation.outcome.map_or(usize::MAX, |event| event.index),
        );
        for job in &queue.jobs {
            let Some(token) = job.token else { continue };
            let owner = *owners.entry(token).or_insert(job.id);
            if owner != job.id {
                let detail = format!("t{token} was given for j{owner} and for j{}", job.id);
                return Finding::invalid(PROPERTY, detail);
            }
            let (seen, before, losses) = latest
                .get(&job.id)
                .copied()
                .unwrap_or((0, token, job.losses));
            if seen < began && (token < before || job.losses < losses) {
                let detail = format!(
                    "j{} went from t{before} ({losses} losses) to t{token} ({}) at {began}",
                    job.id, job.losses
                );
                return Finding::invalid(PROPERTY, detail);
            }
            rises += usize::from(token > before);
            latest.insert(job.id, (ended, token.max(before), job.losses.max(losses)));
        }
    }
    if owners.is_empty() {
        return Finding::unknown(PROPERTY, "no token was seen");
    }
    let detail = format!(
        "{} tokens, {rises} of them given for a job again",
        owners.len()
    );
    Finding::valid(PROPERTY, detail)
}
