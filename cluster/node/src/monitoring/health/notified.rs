//! Decides what is sent to the webhook. The leader records it in the state, so that the next leader does not repeat it.

use std::collections::BTreeMap;

use riftmesh_api::problem::{ProblemEntry, ProblemKind};
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::bounds::SETTING_BYTES_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::setting::SettingRecord;
use serde_json::json;

use super::rules::time_to_find;
use super::settings::{HealthSettings, leader_write};
use super::tracker::ProblemKey;
use crate::peers::protocol::Vitals;

/// The prefix of the records' keys. A problem code follows.
pub const PREFIX: &str = "health.told.";

/// The problems of one code that were reported and are not yet over.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NotifiedRecord {
    /// The subjects, each with the wall-clock time at which its problem began.
    pub subjects: BTreeMap<String, Millis>,
    revision: Option<u64>,
}

impl NotifiedRecord {
    /// Parses a stored record. Returns `None` if it has another key or an invalid value.
    pub fn read(setting: &SettingRecord) -> Option<(ProblemKind, Self)> {
        let code = setting.key.strip_prefix(PREFIX)?.parse().ok()?;
        let subjects = serde_json::from_str(&setting.value).ok()?;
        let revision = Some(setting.revision);
        Some((code, Self { subjects, revision }))
    }

    /// Adds a subject. Returns false if it is known, or must wait because the record is full.
    fn add(&mut self, subject: &str, since: Millis) -> bool {
        if self.subjects.contains_key(subject) {
            return false;
        }
        self.subjects.insert(subject.to_owned(), since);
        let fits = self.value().is_some_and(|it| it.len() <= SETTING_BYTES_MAX);
        if !fits {
            self.subjects.remove(subject);
        }
        fits
    }

    fn value(&self) -> Option<String> {
        (!self.subjects.is_empty()).then(|| json!(self.subjects).to_string())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProblemNews {
    pub firing: Vec<ProblemEntry>,
    pub resolved: Vec<ProblemKey>,
}

/// Finds the news during one leader's term.
#[derive(Debug, Default)]
pub struct NewsPlanner {
    /// The uptime since which each reported problem has been absent.
    absent: BTreeMap<ProblemKey, Millis>,
}

impl NewsPlanner {
    /// Returns the news, if any, and the commands to propose once it is delivered. `date` is the wall clock.
    pub fn plan(
        &mut self,
        problems: &[ProblemEntry],
        settings: &HealthSettings,
        uptime: Millis,
        date: Millis,
    ) -> Option<(ProblemNews, Vec<Body>)> {
        let (mut news, mut notified) = (ProblemNews::default(), settings.notified.clone());
        let before = std::mem::take(&mut self.absent);
        for (code, record) in &mut notified {
            let can_tell = uptime >= time_to_find(*code, settings);
            record.subjects.retain(|subject, _| {
                let is_it = |it: &ProblemEntry| it.code == *code && it.subject == *subject;
                if !can_tell || problems.iter().any(is_it) {
                    return true;
                }
                let key = (*code, subject.clone());
                let since = before.get(&key).copied().unwrap_or(uptime);
                self.absent.insert(key.clone(), since);
                let is_over = is_over(uptime.since(since), settings);
                news.resolved.extend(is_over.then_some(key));
                !is_over
            });
        }
        for problem in problems.iter().filter(|problem| is_due(problem, settings)) {
            let (code, began) = (problem.code, date.since(Millis(problem.age_ms)));
            let is_leaders = !matches!(code, ProblemKind::NoQuorum | ProblemKind::WebhookFailing);
            if is_leaders && (notified.entry(code).or_default()).add(&problem.subject, began) {
                news.firing.push(problem.clone());
            }
        }
        notified.retain(|code, record| settings.notified.get(code) != Some(record));
        let writes = notified.iter().map(|(code, record)| {
            leader_write(format!("{PREFIX}{code}"), record.value(), record.revision)
        });
        (news != ProblemNews::default()).then(|| (news, writes.collect()))
    }
}

/// True if a problem has stood long enough to be reported.
pub fn is_due(problem: &ProblemEntry, settings: &HealthSettings) -> bool {
    problem.needs_attention() && Millis(problem.age_ms) >= settings.notify_after
}

/// True if a problem has been absent for long enough. One that returns sooner is the same incident.
pub fn is_over(absence: Millis, settings: &HealthSettings) -> bool {
    absence + absence >= settings.notify_after
}

/// True if voter `own` should tell of a lost quorum, given the answers of the other voters that it reaches.
///
/// Nothing can be written without a quorum, so the voters take turns in the order of their ids. `overdue` is the time
/// since the message became due.
pub fn should_report_outage(own: NodeId, others: &[(NodeId, Vitals)], overdue: Millis) -> bool {
    /// Longer than a delivery can take.
    const TURN: Millis = Millis::from_secs(30);
    let earlier = others.iter().filter(|(node, _)| *node < own).count() as u64;
    let is_needless = (others.iter()).any(|(_, it)| it.has_quorum || it.reported_outage);
    !is_needless && overdue.0 >= earlier * TURN.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_voter_reports_an_outage() {
        let reports = |own, has_quorum, has_reported, seconds| {
            let other = Vitals {
                has_quorum,
                reported_outage: has_reported,
                ..Vitals::default()
            };
            should_report_outage(
                NodeId(own),
                &[(NodeId(2), other)],
                Millis::from_secs(seconds),
            )
        };
        assert!(reports(1, false, false, 0));
        assert!(!reports(3, false, false, 29));
        assert!(
            reports(3, false, false, 30),
            "the first voter did not get through"
        );
        assert!(!reports(1, false, true, 999), "it was reported");
        assert!(!reports(1, true, false, 999), "the others have a quorum");
    }

    #[test]
    fn a_record_always_fits_its_setting() {
        let mut record = NotifiedRecord::default();
        let added = (0..300)
            .filter(|n| record.add(&format!("gpu-\"{n}"), Millis(1 << 41)))
            .count();
        assert!((100..300).contains(&added));
        assert!(record.value().unwrap().len() <= SETTING_BYTES_MAX);
    }
}
