//! Sends messages to the webhook: the leader for all problems but one, and a remaining voter for a lost quorum. The
//! leader records in the state what it has sent, so that the next leader does not repeat it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use riftmesh_api::client::CallFailure;
use riftmesh_api::problem::{ProblemEntry, ProblemKind};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::bounds::SETTING_BYTES_MAX;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::reply::Refusal;
use riftmesh_statemachine::setting::SettingRecord;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::monitor::CHECK_EVERY;
use super::rules::{CLUSTER, time_to_find};
use super::settings::{HealthSettings, leader_write};
use super::tracker::ProblemKey;
use super::vitals::{self, OUTAGE_FILE};
use super::webhook::{DeliveryFailure, Webhook};
use super::{HealthMonitor, seal};
use crate::peers::client::NodeClient;
use crate::peers::protocol::Vitals;
use crate::runtime::background::Leadership;
use crate::trust::AuthorityRing;

/// The prefix of the records' keys. A problem code follows.
pub const PREFIX: &str = "health.told.";

const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The first and the longest pause after an unanswered delivery, because a slow receiver gets every repeat.
const UNANSWERED_BACKOFF: [Duration; 2] = [Duration::from_secs(120), Duration::from_secs(1_800)];
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// A new leader waits this long, so that its predecessor can finish and record a delivery. A slower one is repeated.
const HANDOVER: Duration = Duration::from_secs(7);

pub struct Notifier {
    name: String,
    monitor: Arc<HealthMonitor>,
    client: NodeClient,
    ring: Option<AuthorityRing>,
    outage_file: PathBuf,
    is_outage_reported: bool,
    /// The sealed address and its meaning. A rotation may drop the old key before the leader has sealed it anew.
    opened: Option<(String, Webhook)>,
    planner: NewsPlanner,
    /// The records of a delivered message that are not yet in the state.
    unrecorded: Vec<Body>,
    /// The time of the last failed delivery, and the pause after it.
    backoff: Option<(Instant, Duration)>,
    last_without_quorum: Instant,
    last_not_leading: Instant,
}

impl Notifier {
    pub fn new(
        name: String,
        monitor: Arc<HealthMonitor>,
        client: NodeClient,
        ring: Option<AuthorityRing>,
        dir: &Path,
    ) -> Self {
        let outage_file = dir.join(OUTAGE_FILE);
        Self {
            name,
            monitor,
            client,
            ring,
            is_outage_reported: outage_file.exists(),
            outage_file,
            opened: None,
            planner: NewsPlanner::default(),
            unrecorded: Vec::new(),
            backoff: None,
            last_without_quorum: Instant::now(),
            last_not_leading: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self) {
        let mut leadership = Leadership::new(self.monitor.voter.raft.clone());
        loop {
            sleep(CHECK_EVERY).await;
            let leads = leadership.term().await.is_some();
            if !leads {
                (self.planner, self.last_not_leading) = (NewsPlanner::default(), Instant::now());
            }
            self.record().await;
            let settings = self
                .monitor
                .voter
                .raft
                .read(|_, state| HealthSettings::of(state));
            let Some(webhook) = self.open(settings.webhook.as_ref()) else {
                continue;
            };
            if let Some(setting) = settings.webhook.as_ref().filter(|_| leads) {
                self.reseal(setting, &webhook).await;
            }
            // A successful test message clears the error, and so ends the pause.
            let has_failed = self.monitor.memory().webhook_error.is_some();
            if !has_failed || self.backoff.is_none_or(|(at, pause)| at.elapsed() >= pause) {
                let outcome = self.tell(&webhook, &settings).await;
                self.note(outcome.err());
            }
        }
    }

    /// Returns the webhook, if one is set and this voter can decrypt its address.
    fn open(&mut self, setting: Option<&SettingRecord>) -> Option<Webhook> {
        let sealed = setting.map(|setting| &setting.value);
        if sealed.is_none() || sealed != self.opened.as_ref().map(|(known, _)| known) {
            let opened = sealed.map(|sealed| seal::open(self.ring.as_ref(), sealed));
            self.monitor.memory().webhook_error = opened.clone().and_then(Result::err);
            self.opened = sealed.cloned().zip(opened.and_then(Result::ok));
            self.backoff = None;
        }
        self.opened.as_ref().map(|(_, webhook)| webhook.clone())
    }

    /// Seals the address with the present authority, if that has changed.
    async fn reseal(&self, setting: &SettingRecord, webhook: &Webhook) {
        if let Some(ring) = &self.ring
            && let Some(sealed) = seal::seal(&ring.present(), webhook)
            && sealed != setting.value
        {
            let write = leader_write(setting.key.clone(), Some(sealed), Some(setting.revision));
            if let Err(error) = self.client.commit(write).await {
                tracing::warn!(%error, "cannot seal the webhook's address with the new authority");
            }
        }
    }

    fn note(&mut self, failure: Option<DeliveryFailure>) {
        let last = self.backoff.take().map(|(_, pause)| pause);
        self.monitor.memory().webhook_error = failure.map(|failure| {
            let pause = pause_after(&failure, last);
            self.backoff = Some((Instant::now(), pause));
            let (error, pause) = (failure.reason, Millis::from(pause));
            tracing::warn!(error, "cannot notify the webhook; retrying in {pause}");
            error
        });
    }

    async fn tell(
        &mut self,
        webhook: &Webhook,
        settings: &HealthSettings,
    ) -> Result<(), DeliveryFailure> {
        if let Some(news) = self.outage_news(settings).await {
            self.send(webhook, settings, &news).await?;
            self.set_outage_reported(news.resolved.is_empty()).await;
            return Ok(());
        }
        if !self.monitor.voter.raft.leads() || self.last_not_leading.elapsed() < HANDOVER {
            return Ok(());
        }
        if !self.unrecorded.is_empty() {
            let reason = "the last message cannot be recorded in the settings";
            return Err(reason.to_owned().into());
        }
        let uptime = self.monitor.started.elapsed().into();
        let problems = self.monitor.current();
        if let Some((news, writes)) = self.planner.plan(&problems, settings, uptime, wall_clock()) {
            // Sending comes first: if the leader dies in between, a repeated message is better than none.
            self.send(webhook, settings, &news).await?;
            self.unrecorded = writes;
            self.record().await;
        }
        Ok(())
    }

    async fn record(&mut self) {
        while let Some(write) = self.unrecorded.last() {
            match self.client.commit(write.clone()).await {
                Err(CallFailure::Refused(Refusal::Full { .. })) => return,
                // Any other refusal means that a newer write, or an earlier try of this one, came first.
                Ok(()) | Err(CallFailure::Refused(_)) => drop(self.unrecorded.pop()),
                Err(_) => return,
            }
        }
    }

    /// Returns the news of a lost or regained quorum, if this voter is the one to tell it.
    async fn outage_news(&mut self, settings: &HealthSettings) -> Option<ProblemNews> {
        let problems = self.monitor.current();
        let Some(outage) = problems.iter().find(|it| it.code == ProblemKind::NoQuorum) else {
            let is_back = self.is_outage_reported
                && is_over(self.last_without_quorum.elapsed().into(), settings);
            return is_back.then(|| ProblemNews {
                firing: Vec::new(),
                resolved: vec![(ProblemKind::NoQuorum, CLUSTER.to_owned())],
            });
        };
        self.last_without_quorum = Instant::now();
        if self.is_outage_reported || !is_due(outage, settings) {
            return None;
        }
        let (own, voters) = (self.monitor.voter.raft.node(), self.monitor.voters());
        let mut others = self.monitor.voter.mesh.members();
        others.retain(|member| member.node != own && voters.contains(&member.node));
        let readings = join_all(others.iter().map(|it| vitals::ask(&self.client, it))).await;
        let answers = others.iter().zip(readings);
        let answers =
            Vec::from_iter(answers.filter_map(|(it, read)| Some((it.node, read?.vitals))));
        let overdue = Millis(outage.age_ms).since(settings.notify_after);
        should_report_outage(own, &answers, overdue).then(|| ProblemNews {
            firing: vec![outage.clone()],
            resolved: Vec::new(),
        })
    }

    /// Remembers it on disk too, because operators restart voters to end an outage.
    async fn set_outage_reported(&mut self, is_reported: bool) {
        self.is_outage_reported = is_reported;
        let stored = if is_reported {
            tokio::fs::write(&self.outage_file, "").await
        } else {
            tokio::fs::remove_file(&self.outage_file).await
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot update {OUTAGE_FILE}; the message about the quorum may be repeated");
        }
    }

    async fn send(
        &self,
        webhook: &Webhook,
        settings: &HealthSettings,
        news: &ProblemNews,
    ) -> Result<(), DeliveryFailure> {
        let (cluster, format) = (self.monitor.cluster(), webhook.format(settings.format));
        let message = format.render(&cluster, &self.name, news);
        webhook.deliver(message).await?;
        let (firing, resolved) = (news.firing.len(), news.resolved.len());
        tracing::info!(firing, resolved, "notified the webhook");
        Ok(())
    }
}

/// Returns the pause before the next attempt. `last` is the pause before the failed one.
fn pause_after(failure: &DeliveryFailure, last: Option<Duration>) -> Duration {
    let [first, longest] = if failure.is_unanswered {
        UNANSWERED_BACKOFF
    } else {
        [CHECK_EVERY, BACKOFF_MAX]
    };
    let own = (last.unwrap_or_default() * 2).clamp(first, longest);
    own.max(failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))
}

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
            if is_leaders
                && notified
                    .entry(code)
                    .or_default()
                    .add(&problem.subject, began)
            {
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
    let is_needless = |(_, other): &(_, Vitals)| other.has_quorum || other.reported_outage;
    !others.iter().any(is_needless) && overdue.0 >= earlier * TURN.0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds between attempts that all fail alike.
    fn pauses(retry_after: Option<u64>, is_unanswered: bool) -> Vec<u64> {
        let failure = DeliveryFailure {
            reason: String::new(),
            retry_after: retry_after.map(Duration::from_secs),
            is_unanswered,
        };
        let next = |last: &Duration| Some(pause_after(&failure, Some(*last)));
        let all = std::iter::successors(Some(pause_after(&failure, None)), next);
        all.take(7).map(|pause| pause.as_secs()).collect()
    }

    #[test]
    fn the_pause_depends_on_the_failure() {
        assert_eq!(pauses(None, false), [1, 2, 4, 8, 16, 32, 60]);
        assert_eq!(pauses(None, true), [120, 240, 480, 960, 1800, 1800, 1800]);
        assert_eq!(pauses(Some(120), false), [120; 7]);
        assert_eq!(pauses(Some(u64::MAX), false), [3_600; 7]);
    }

    #[test]
    fn one_voter_reports_an_outage() {
        let reports = |own, has_quorum, has_reported, seconds| {
            let other = Vitals {
                has_quorum,
                reported_outage: has_reported,
                ..Vitals::default()
            };
            let others = [(NodeId(2), other)];
            should_report_outage(NodeId(own), &others, Millis::from_secs(seconds))
        };
        assert!(reports(1, false, false, 0));
        assert!(!reports(3, false, false, 29));
        assert!(reports(3, false, false, 30), "the first has failed to");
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
