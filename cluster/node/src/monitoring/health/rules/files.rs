//! Rules about copies and backups.

use std::collections::BTreeMap;

use riftmesh_api::problem::{ProblemKind as Code, Severity};
use riftmesh_base::Millis;
use riftmesh_statemachine::files::{FileLoss, Loser};

use super::{CLUSTER, FIRST_ANSWERS};
use crate::monitoring::health::facts::HealthFacts;
use crate::monitoring::health::tracker::RuleFinding;

/// The time that stores get to copy a new file, or to begin a repair.
pub const COPY_TIME: Millis = Millis::from_secs(30);

/// The most owners of lost files that get a problem each. `data risk` lists more.
const LOSERS_MAX: usize = 16;
/// The lost part of all bytes that is a warning. A rental that vanishes often takes its last seconds of work along.
const WARNING_PERCENT: u64 = 10;

pub fn findings(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    // A voter that has just started does not know yet who runs.
    let found = lost(facts).chain(full_stores(facts));
    let found = found.map(|finding| finding.unless_moving((), FIRST_ANSWERS));
    found.chain(at_risk(facts)).chain(backup_old(facts))
}

/// Names every loss, except those for which the workload has better words.
fn lost(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    let mut losses = BTreeMap::<_, FileLoss>::new();
    for part in &facts.observed.files.lost.parts {
        let loss = losses.entry(&part.loser).or_default();
        loss.parts.push(part.clone());
    }
    let classes = facts.observed.files.classes.values();
    let all_bytes = classes.fold(0, |sum, class| class.bytes.saturating_add(sum));
    let found = losses.into_iter();
    let found = found.map(move |(loser, loss)| loss_of(loser, &loss, all_bytes));
    let is_unnamed = |found: &RuleFinding| facts.workload.iter().all(|own| own.key != found.key);
    found.filter(is_unnamed).take(LOSERS_MAX)
}

fn loss_of(loser: &Loser, loss: &FileLoss, all_bytes: u64) -> RuleFinding {
    let (subject, cure) = match loser {
        Loser::Configuration(name) => (name.to_string(), "`riftmesh data write-off` them"),
        Loser::Tenant(tenant) => (format!("tasks/{tenant}"), "`riftmesh job delete` the jobs"),
        Loser::Queue => (CLUSTER.to_owned(), "let the jobs do that work again"),
    };
    let bytes = loss.parts.iter().map(|part| part.bytes);
    let is_much = bytes.fold(0, u64::saturating_add) >= all_bytes / 100 * WARNING_PERCENT;
    let severity = match loser {
        Loser::Tenant(_) => Severity::Critical,
        Loser::Configuration(_) if is_much => Severity::Warning,
        Loser::Configuration(_) | Loser::Queue => Severity::Note,
    };
    let summary = format!("no running node has {loss}");
    let advice = format!(
        "start the nodes that are down, `rsync -rt` the `files/` of a backup into a voter's `blobs/`, or {cure}"
    );
    let subject = subject.trim_end_matches('/');
    RuleFinding::new(Code::DataLost, subject, summary, advice).with_severity(severity)
}

fn full_stores(facts: &HealthFacts) -> impl Iterator<Item = RuleFinding> {
    let survey = &facts.observed.files;
    let (severity, effect) = if survey.is_full() {
        (
            Severity::Warning,
            "self-play waits, tasks may wait to store their outputs, and uploads may be refused",
        )
    } else {
        (Severity::Note, "new files go to other stores")
    };
    let advice = "delete jobs, lower `learning.keep-games`, or start it or another node with a larger `--store`";
    let full = survey.full_stores();
    full.filter_map(move |(store, bytes, budget)| {
        let name = &facts.nodes.iter().find(|node| node.id == store)?.name;
        let (bytes, budget) = (bytes as f64 / 1e6, budget as f64 / 1e6);
        let summary = format!("{name} stores {bytes:.1} MB of its {budget:.1} MB; {effect}");
        let finding = RuleFinding::new(Code::StoreFull, name, summary, advice);
        let finding = finding.caused_by([(Code::DiskFull, name.clone())]);
        Some(finding.with_severity(severity))
    })
}

fn at_risk(facts: &HealthFacts) -> Option<RuleFinding> {
    if facts.at_risk.is_empty() {
        return None;
    }
    let survey = &facts.observed.files;
    let (why, advice) = if survey.lacks_room {
        (
            "too few stores are up and have room",
            "`riftmesh data risk` lists the stores; start one with a larger `--store`",
        )
    } else {
        (
            "the stores have not fetched them yet",
            "`riftmesh node logs` of a store says why; check `--upload-limit` and `--download-limit`",
        )
    };
    let summary = format!("too few copies of {}: {why}", facts.at_risk);
    Some(RuleFinding::overall(Code::DataAtRisk, summary, advice).unless_moving((), COPY_TIME))
}

fn backup_old(facts: &HealthFacts) -> Option<RuleFinding> {
    let age_max = facts.settings.backup_age?;
    let summary = match facts.settings.backed_up {
        Some(date) if facts.observed.date.since(date) <= age_max => return None,
        Some(_) => format!("the newest backup is older than {age_max}"),
        None => "there is no backup yet".to_owned(),
    };
    let advice = "`riftmesh backup create DIR`, and check the timer that should run it";
    Some(RuleFinding::overall(Code::BackupOld, summary, advice))
}
