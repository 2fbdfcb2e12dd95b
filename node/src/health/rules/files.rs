//! Rules about copies and backups. The workload names what is lost, because only it knows what that means.

use riftmesh_api::problem::ProblemKind as Code;
use riftmesh_base::Millis;
use riftmesh_statemachine::files::FileClass;

use super::CLUSTER;
use crate::health::facts::HealthFacts;
use crate::health::memory::HealthMemory;
use crate::health::tracker::RuleFinding;

/// The time that stores get to copy a new file, or to begin a repair.
pub const COPY_TIME: Millis = Millis::from_secs(30);

pub fn findings(facts: &HealthFacts, _: &HealthMemory) -> Vec<RuleFinding> {
    [at_risk(facts), backup_old(facts)]
        .into_iter()
        .flatten()
        .collect()
}

fn at_risk(facts: &HealthFacts) -> Option<RuleFinding> {
    let survey = &facts.observed.files;
    survey
        .oldest_at_risk
        .filter(|made| facts.now.since(*made) >= COPY_TIME)?;
    let kinds = [
        (FileClass::Network, "file(s) of networks"),
        (FileClass::Checkpoint, "checkpoint(s)"),
        (FileClass::Games, "file(s) of games"),
    ];
    let counts = kinds.into_iter().filter_map(|(class, name)| {
        let count = survey.classes.get(&class)?.at_risk;
        (count > 0).then(|| format!("{count} {name}"))
    });
    let (why, advice) = match survey.lacks_room {
        true => (
            "too few stores are up and have room",
            "`riftmesh data risk` lists the stores; start one with a larger `--store`",
        ),
        false => (
            "the stores have not fetched them yet",
            "`riftmesh node logs` of a store says why; check `--upload-limit` and `--download-limit`",
        ),
    };
    let summary = format!(
        "too few copies of {}: {why}",
        counts.collect::<Vec<_>>().join(", ")
    );
    Some(RuleFinding::new(Code::DataAtRisk, CLUSTER, summary, advice).unless_moving((), COPY_TIME))
}

fn backup_old(facts: &HealthFacts) -> Option<RuleFinding> {
    let age_max = facts.settings.backup_age?;
    let summary = match facts
        .settings
        .backed_up
        .map(|date| facts.observed.date.since(date))
    {
        Some(age) if age <= age_max => return None,
        Some(_) => format!("the newest backup is older than {age_max}"),
        None => "there is no backup yet".to_owned(),
    };
    Some(RuleFinding::new(
        Code::BackupOld,
        CLUSTER,
        summary,
        "`riftmesh backup create DIR`, and check the timer that should run it",
    ))
}
