//! The watch workload: follows the event stream on one voter, then resumes on another after the last entry seen.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt as _;

use super::{Process, unreadable_line};
use crate::edn::Edn;
use crate::observed::ObservedChange;
use crate::phase::RunPhase;

#[derive(Debug, Clone)]
struct Seen {
    index: i64,
    /// The last setting revision seen, or `None` after a gap or a record of the leader.
    revision: Option<i64>,
    /// The voter that sent the last entry.
    by: Option<String>,
}

const FINAL_WATCH: Duration = Duration::from_secs(2);

impl Process<'_> {
    pub fn watch_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let mut seen = None;
        while self.rest(phase, 20..300) {
            let time = Duration::from_millis(self.rng.random_range(1_000..5_000));
            seen = self.watch(seen, time)?;
        }
        Ok(())
    }

    /// Reads the entries that no watch has seen yet, at the end of the run.
    pub(super) fn watch_the_rest(&mut self) -> anyhow::Result<()> {
        let seen = Seen {
            index: self.clients.watched.load(Ordering::Relaxed),
            revision: None,
            by: None,
        };
        self.watch(Some(seen), FINAL_WATCH)?;
        Ok(())
    }

    /// Watches a random voter for `time`, from `seen` or from the start of the log. Returns the new position.
    fn watch(&mut self, seen: Option<Seen>, time: Duration) -> anyhow::Result<Option<Seen>> {
        let voter = self.any_voter();
        let after = seen.as_ref().map_or(0, |seen| seen.index);
        let path = format!("/v1/events?after={after}");
        let from = seen.as_ref().and_then(|seen| seen.by.as_deref());
        let revision = seen.as_ref().and_then(|seen| seen.revision);
        let recorded = |lines: Option<Vec<Edn>>| {
            voter.with([
                ("from", from.into()),
                ("after", Edn::Int(after)),
                ("revision", revision.into()),
                ("lines", lines.map_or(Edn::Nil, Edn::Vector)),
            ])
        };
        let mut changes = Vec::new();
        self.operation("watch", recorded(None), |api| {
            let mut trouble = None;
            api.lines(
                &voter,
                &path,
                time,
                |line| match ObservedChange::from_line(line) {
                    Ok(change) => changes.push(change),
                    Err(error) => trouble = Some(unreadable_line(line, &error)),
                },
            )?;
            let lines = changes.iter().map(Option::as_ref);
            let lines = lines.map(ObservedChange::to_edn).collect();
            trouble.map_or_else(|| Ok(recorded(Some(lines))), Err)
        })?;
        let last = changes.iter().flatten().map(|change| change.index).max();
        let watched = &self.clients.watched;
        watched.fetch_max(last.unwrap_or(0), Ordering::Relaxed);
        let changes = changes.into_iter();
        Ok(changes.fold(seen, |seen, change| advance(seen, change, &voter.name)))
    }
}

fn advance(seen: Option<Seen>, change: Option<ObservedChange>, by: &str) -> Option<Seen> {
    let Some(change) = change else {
        return seen.map(|seen| Seen {
            revision: None,
            ..seen
        });
    };
    let before = seen.and_then(|seen| seen.revision);
    Some(Seen {
        index: change.index,
        revision: change.revisions.last().copied().unwrap_or(before),
        by: Some(by.to_owned()),
    })
}
