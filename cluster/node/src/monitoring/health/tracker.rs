//! Turns the rules' findings into problems by remembering how long each has stood.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use riftmesh_api::dates::rfc3339;
use riftmesh_api::problem::{ProblemEntry, ProblemKind, Severity, SilenceEntry};
use riftmesh_base::Millis;
use riftmesh_base::text::printable;

use super::facts::HealthFacts;
use super::rules::CLUSTER;

pub type ProblemKey = (ProblemKind, String);

#[derive(Debug, Clone)]
pub struct RuleFinding {
    pub(super) key: ProblemKey,
    severity: Severity,
    /// The problems from which it follows. If all of them are silenced, so is this one.
    causes: Vec<ProblemKey>,
    summary: String,
    advice: String,
    /// The time for which the condition must hold to be a problem.
    after: Millis,
    /// The hash of a measure of progress. When it changes, the time starts again.
    progress: u64,
}

impl RuleFinding {
    /// Creates a finding about the cluster as a whole.
    pub(super) fn overall(code: ProblemKind, summary: String, advice: impl Into<String>) -> Self {
        Self::new(code, CLUSTER, summary, advice)
    }

    /// Creates a finding that is a problem at once.
    pub fn new(
        code: ProblemKind,
        subject: &str,
        summary: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self {
            key: (code, subject.to_owned()),
            severity: code.severity(),
            causes: Vec::new(),
            summary: summary.into(),
            advice: advice.into(),
            after: Millis(0),
            progress: 0,
        }
    }

    pub fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    /// Names the problems that together explain this one.
    pub fn caused_by(self, causes: impl IntoIterator<Item = ProblemKey>) -> Self {
        let causes = causes.into_iter().collect();
        Self { causes, ..self }
    }

    /// Returns the silence that covers the finding for longest, itself or through all its causes.
    fn silence<'a>(&self, silences: &'a [SilenceEntry]) -> Option<&'a SilenceEntry> {
        let longest = |(code, subject): &ProblemKey| {
            let all = silences.iter();
            all.filter(|one| one.silence.covers(*code, subject))
                .max_by_key(|one| one.left_ms)
        };
        let of_causes: Option<Vec<_>> = self.causes.iter().map(longest).collect();
        let of_causes = of_causes.and_then(|all| all.into_iter().min_by_key(|one| one.left_ms));
        let both = longest(&self.key).into_iter().chain(of_causes);
        both.max_by_key(|one| one.left_ms)
    }

    /// Makes the finding a problem only after `progress` has stayed the same for `after`.
    pub fn unless_moving(mut self, progress: impl Hash, after: Millis) -> Self {
        self.progress = BuildHasherDefault::<DefaultHasher>::default().hash_one(progress);
        Self { after, ..self }
    }

    pub fn into_problem(self) -> ProblemEntry {
        let (code, subject) = self.key;
        ProblemEntry {
            code,
            severity: self.severity,
            subject,
            // Summaries quote the errors of jobs.
            summary: printable(&self.summary).into_owned(),
            advice: self.advice,
            since: None,
            age_ms: 0,
            silenced: None,
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Standing {
    progress: u64,
    /// The time for which the finding has stood while there was a quorum. Without one, nothing can make progress.
    held: Millis,
    /// The uptime at which it became a problem.
    since: Option<Millis>,
}

#[derive(Debug, Default)]
pub struct ProblemTracker {
    standing: BTreeMap<ProblemKey, Standing>,
    updated: Millis,
}

impl ProblemTracker {
    /// Ages the findings that still stand, and drops the others.
    pub fn update(&mut self, findings: &[RuleFinding], facts: &HealthFacts) {
        let now = facts.observed.uptime;
        let has_quorum = facts.observed.has_quorum;
        let step = has_quorum.then_some(now.since(self.updated));
        let standing = findings.iter().map(|finding| {
            let before = self.standing(finding);
            let mut next = before.unwrap_or_default();
            next.progress = finding.progress;
            next.held += before.and(step).unwrap_or_default();
            next.since = (next.held >= finding.after).then(|| next.since.unwrap_or(now));
            (finding.key.clone(), next)
        });
        self.standing = standing.collect();
        self.updated = now;
    }

    fn standing(&self, finding: &RuleFinding) -> Option<Standing> {
        let known = self.standing.get(&finding.key).copied();
        known.filter(|known| known.progress == finding.progress)
    }

    /// Returns the findings that are problems, worst first. They may be newer than the last update.
    pub fn problems(&self, findings: Vec<RuleFinding>, facts: &HealthFacts) -> Vec<ProblemEntry> {
        let (silences, observed) = (facts.settings.silences(facts.now), &facts.observed);
        let problems = findings.into_iter().filter_map(|finding| {
            let standing = self.standing(&finding).unwrap_or_default();
            let silenced = finding.silence(&silences).cloned();
            let mut problem = (standing.held >= finding.after).then(|| finding.into_problem())?;
            let seen = standing
                .since
                .map_or_default(|at| observed.uptime.since(at));
            // A problem that was reported may be older than this process.
            let record = facts.settings.notified.get(&problem.code);
            let began = record.and_then(|record| record.subjects.get(&problem.subject));
            let age = began.map_or(seen, |since| seen.max(observed.date.since(*since)));
            (problem.age_ms, problem.since) = (age.0, rfc3339(observed.date.since(age)));
            problem.silenced = silenced;
            Some(problem)
        });
        let mut problems: Vec<_> = problems.collect();
        problems.sort_by_key(|one| {
            let urgency = (one.silenced.is_some(), Reverse(one.severity));
            (urgency, one.code, Reverse(one.age_ms))
        });
        problems
    }
}
