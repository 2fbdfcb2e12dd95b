//! The refusals that the state stores at level 7 for clients that retry.

use crate::bounds::{RETRY_AFTER, SETTING_BYTES_MAX};
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::display::short;
use crate::reply::Refusal::{self, Conflict, Invalid, Unknown};

pub(crate) fn refusal(cause: Cause) -> Refusal {
    match cause {
        // These refusals contain no sentence.
        Cause::Fenced { .. }
        | Cause::SessionOver(_)
        | Cause::LockHeld { .. }
        | Cause::LockLost { .. }
        | Cause::NotWelcome(_) => cause.into(),
        Cause::Full { table, max } => Refusal::Full {
            what: capacity(&table),
            max,
            retry_after: RETRY_AFTER,
        },
        Cause::OutOfRange { quantity, value } => Invalid(out_of_range(quantity, value)),
        Cause::UnknownDependency { job } => Unknown(format!("job {job} to run after")),
        Cause::UnknownJob { job } => Unknown(format!("job {job}")),
        Cause::NotInRoster { node } => Unknown(format!("node {node} in the roster")),
        Cause::UnknownNode { node } => Unknown(format!("node {node}")),
        Cause::UnknownConfiguration { configuration } => {
            Unknown(format!("configuration {configuration}"))
        }
        Cause::UnknownModel { model } => Unknown(format!("model {model} in the registry")),
        Cause::UnknownBlob { blob } => Unknown(format!("segment or model {blob}")),
        Cause::UnknownSetting { key } => Unknown(format!("setting `{key}`")),
        Cause::UnknownShare { tenant } => Unknown(format!("share of tenant {tenant}")),
        Cause::UnknownJoinToken { id } => Unknown(format!("join token {id}")),
        Cause::DependencyEnded { job, phase } => {
            Conflict(format!("nothing can run after {job}: it is {phase}"))
        }
        Cause::JobFinished { job, phase } => Conflict(format!("{job} is {phase} already")),
        Cause::NotRequeueable { job, phase } => Conflict(format!(
            "{job} is {phase}: only dead and cancelled jobs are requeued"
        )),
        Cause::UniqueKeyTaken { job, other } => {
            Conflict(format!("{other} has the unique key of {job} now"))
        }
        Cause::NotRunning { job, phase } => Conflict(format!("{job} is {phase}: nobody holds it")),
        Cause::AlreadyFounded { cluster } => Conflict(format!("this is cluster {cluster} already")),
        Cause::SessionOpen { node, session } => {
            Conflict(format!("node {node} still has session {session}"))
        }
        Cause::StaleGeneration {
            node,
            generation,
            last,
        } => Conflict(format!(
            "generation {generation} of node {node} is older than its last one, {last}"
        )),
        Cause::AlreadyChampion { model } => Conflict(format!("{} is champion", model.short())),
        Cause::NeverChampion {
            model,
            configuration,
        } => Conflict(format!(
            "{} was never champion of {configuration}",
            model.short()
        )),
        Cause::NotCandidate { model } => {
            Conflict(format!("{} is no candidate any more", model.short()))
        }
        Cause::ChampionChanged { champion, expected } => Conflict(format!(
            "the champion is {}, not {}",
            short(champion),
            short(expected)
        )),
        Cause::SettingExists { key, revision } => {
            Conflict(format!("setting `{key}` exists with revision {revision}"))
        }
        Cause::RevisionChanged {
            key,
            revision,
            wanted,
        } => Conflict(format!(
            "setting `{key}` has revision {revision}, not {wanted}"
        )),
        Cause::SettingMissing { key, wanted } => Conflict(format!(
            "setting `{key}` does not exist, so it has no revision {wanted}"
        )),
        Cause::JoinTokenExists { id } => Conflict(format!("join token {id} exists")),
        Cause::VoterNotRevocable { node } => Conflict(format!(
            "node {node} votes, and holds the cluster's authority: revoking it would protect nothing"
        )),
        Cause::RotationRunning { authority } => Conflict(format!(
            "a rotation to authority {} is under way",
            authority.short()
        )),
        Cause::AuthorityChanged {
            authority,
            expected,
        } => Conflict(format!(
            "authority {} is in force, not {}",
            authority.short(),
            expected.short()
        )),
        Cause::NoRotation { authority } => Conflict(format!(
            "there is no rotation to authority {}",
            authority.short()
        )),
        Cause::RotationStepTooEarly { current, step } => {
            Conflict(format!("the rotation is {current}: {step} comes later"))
        }
        Cause::RotationPhaseDiffers { current, phase } => {
            Conflict(format!("the rotation is {current}, not {phase}"))
        }
        Cause::RotationWaiting { nodes, first } => {
            Conflict(format!("{nodes} nodes are waited for, among them {first}"))
        }
        Cause::NoVoterHasKey => Conflict(
            "no voter has reported yet; one at least must have the next authority's key".to_owned(),
        ),
        Cause::RotationNotAbortable { authority } => Conflict(format!(
            "nodes have certificates of authority {} already; go on instead",
            authority.short()
        )),
        Cause::LevelTooLow { current, needed } => Conflict(format!(
            "the cluster is at level {current} and this needs level {needed}: raise it with `cluster upgrade` when every node runs this build"
        )),
        Cause::LevelSkipped { current, level } => Conflict(format!(
            "the cluster is at level {current}: the next is {}, not {level}",
            current + 1
        )),
        Cause::NoVoters => Conflict("the roster has no voter yet".to_owned()),
        Cause::LevelNotSupported { node, level } => Conflict(format!(
            "voter {node} has not said that it knows level {level}"
        )),
        Cause::NameNotPrintable { kind } => Invalid(format!(
            "{} must be printable ASCII without spaces",
            name(kind)
        )),
        Cause::ProgressBeyondTotal { done, total } => {
            Invalid(format!("{done} done out of {total}"))
        }
        Cause::EmptySegment => Invalid("a segment without games".to_owned()),
        Cause::WrongOutput { kind } => {
            Invalid(format!("a {kind} job does not make that kind of output"))
        }
        Cause::DuplicateOption => Invalid("a job has the same option twice".to_owned()),
        Cause::TooManyGrants => Invalid("too many grants in one entry".to_owned()),
        Cause::SettingTooLong { key, bytes } => Invalid(format!(
            "a value of {bytes} bytes for setting `{key}`, at most {SETTING_BYTES_MAX} are allowed"
        )),
        Cause::GpuMemoryWithoutDevice => {
            Invalid("a job that needs GPU memory and no CUDA device".to_owned())
        }
        Cause::LabelsUnsorted => Invalid("labels must be sorted, each once".to_owned()),
        Cause::JoinTokenForVoter => Invalid(
            "a join token lets workers in; a voter needs the cluster's credential".to_owned(),
        ),
        Cause::SameAuthority => Invalid("an authority cannot replace itself".to_owned()),
        Cause::MatchAgainstSelf { player } => {
            Invalid(format!("a match of {player} against itself"))
        }
        // Later causes cannot arise at level 7.
        _ => cause.into(),
    }
}

fn name(kind: NameKind) -> &'static str {
    match kind {
        NameKind::Lock => "the name of a lock",
        NameKind::LockOwner => "the owner of a lock",
        NameKind::SettingKey => "the key of a setting",
        NameKind::SettingAuthor => "the author of a setting",
        NameKind::Tenant => "the name of a tenant",
        NameKind::Label => "a label",
        NameKind::Task => "the name of a task",
    }
}

fn out_of_range(quantity: Quantity, value: u64) -> String {
    let [value, min, max] = quantity.format(value);
    match quantity {
        Quantity::SubmittedJobs => {
            format!("{value} jobs in one submission, at most {max} are allowed")
        }
        Quantity::PayloadBytes => {
            format!("a job with {value} payload bytes: {min} to {max} are allowed")
        }
        Quantity::UniqueKeyBytes => {
            format!("a job with {value} bytes in the unique key: {min} to {max} are allowed")
        }
        Quantity::Dependencies => {
            format!("a job with {value} jobs to run after: {min} to {max} are allowed")
        }
        Quantity::JobSlots => format!("a job with {value} slots: {min} to {max} are allowed"),
        Quantity::Attempts => format!("a job with {value} attempts: {min} to {max} are allowed"),
        Quantity::TimeLimit => format!("a time limit of {value}: {min} to {max} are allowed"),
        Quantity::Period => format!("a job that recurs every {value}: at least {min} is allowed"),
        Quantity::Labels => format!("{value} labels, at most {max} are allowed"),
        Quantity::NameBytes(kind) => format!(
            "{} has {value} bytes: {min} to {max} are allowed",
            name(kind)
        ),
        Quantity::LabelBytes(kind) => format!(
            "{} has {value} bytes, at most {max} are allowed",
            name(kind)
        ),
        Quantity::Outputs => format!("{value} outputs, at most {max} are allowed"),
        Quantity::CheckpointBytes => {
            format!("a checkpoint of {value} bytes: {min} to {max} are allowed")
        }
        Quantity::ShapeBytes => {
            format!("a network shape of {value} bytes, at most {max} are allowed")
        }
        Quantity::MatchGames => format!("a match of {value} games: {min} to {max} are allowed"),
        Quantity::OfferedSlots => format!("{value} slots offered, at most {max} are allowed"),
        Quantity::NodeNameBytes => format!("a node name of {value} bytes: it must have 1 to {max}"),
        Quantity::AddressBytes => {
            format!("an address of {value} bytes: it must have at most {max}")
        }
        Quantity::DrainGrace => format!("a drain within {value}: at most {max} are allowed"),
        Quantity::LockTtl => format!("a lock for {value}: {min} to {max} are allowed"),
        Quantity::Weight => format!("a weight of {value}: {min} to {max} are allowed"),
        Quantity::ReasonBytes => format!("a reason of {value} bytes, at most {max} are allowed"),
        Quantity::JoinTokenUses => {
            format!("a join token for {value} nodes: {min} to {max} are allowed")
        }
        Quantity::JoinTokenLifetime => format!("a join token for {value}: up to {max} is allowed"),
        Quantity::AuthorityBytes => {
            format!("an authority's certificate of {value} bytes: {min} to {max} are allowed")
        }
        // Later quantities cannot arise at level 7.
        _ => format!("{value} entries, at most {max} are allowed"),
    }
}

fn capacity(table: &Capacity) -> String {
    let name = match table {
        Capacity::Queue => "the queue",
        Capacity::QueueMemory => "the queue's memory",
        Capacity::Configurations => "the list of configurations",
        Capacity::ArchiveOutbox => "the archive's outbox: too few voters have copied it",
        Capacity::Roster => "the roster",
        Capacity::Locks => "the table of locks",
        Capacity::Settings => "the table of settings",
        Capacity::Shares => "the table of shares",
        Capacity::Tenants => "the list of tenants",
        Capacity::JobClasses => "the list of different needs",
        Capacity::JoinTokens => "the table of join tokens",
        Capacity::Certificates => "the table of certificates",
        Capacity::Revocations => "the table of revocations",
        Capacity::Uploads | Capacity::KeptResults => "a table of tasks",
        Capacity::TenantJobs(tenant) => {
            return format!("the share of tenant `{tenant}` in the queue");
        }
    };
    name.to_owned()
}
