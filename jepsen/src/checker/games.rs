//! Checks that every game is counted once.

use super::reads;
use crate::history::History;
use crate::observed::ObservedQueue;
use crate::verdict::Finding;

/// Checks that the game count lies between the totals of finished self-play jobs listed before and after it was read.
pub fn counted_once(history: &History) -> Finding {
    const PROPERTY: &str = "games counted once";
    let mut queues = reads(history, "final-jobs");
    queues.retain(|(_, queue)| queue.linearizable && queue.is_whole());
    let mut checked = Vec::new();
    for count in history.named("games") {
        let value = count.ok_value().filter(|it| it.is_true("linearizable"));
        let (Some(value), Some(outcome)) = (value, count.outcome) else {
            continue;
        };
        let Some(games) = value.int_at("games") else {
            continue;
        };
        let configuration = value.text_at("configuration");
        let made = |queue: &ObservedQueue| made(queue, configuration.unwrap_or_default());
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for (read, queue) in &queues {
            if read
                .outcome
                .is_some_and(|end| end.index < count.invoke.index)
            {
                before.push(made(queue));
            } else if read.invoke.index > outcome.index {
                after.push(made(queue));
            }
        }
        let (Some(&before), Some(&after)) = (before.iter().max(), after.iter().min()) else {
            continue;
        };
        if games < before || games > after {
            let detail = format!(
                "{games} games counted at {}; jobs done made {before} before and {after} after",
                count.invoke.index
            );
            return Finding::invalid(PROPERTY, detail);
        }
        checked.push(games);
    }
    match checked.last() {
        Some(0) => Finding::unknown(PROPERTY, "no game was recorded"),
        Some(games) => Finding::valid(PROPERTY, format!("{games} games, {} counts", checked.len())),
        None => Finding::unknown(PROPERTY, "no count between two complete linearizable lists"),
    }
}

/// Sums the games of a configuration's finished self-play jobs.
fn made(queue: &ObservedQueue, configuration: &str) -> i64 {
    let done = queue.jobs.iter().filter(|job| {
        job.state == "done" && job.kind == "selfplay" && job.configuration == configuration
    });
    done.map(|job| job.games).sum()
}
