//! The sentences of refusals. They can be reworded freely, because the state never stores them.

use std::fmt::{self, Display, Formatter};

use crate::bounds::{RETRY_AFTER, SETTING_BYTES_MAX};
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::display::short;
use crate::queue::job::JobPhase;
use crate::reply::Refusal::{self, Conflict, Invalid, Unknown};

impl From<Cause> for Refusal {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::Fenced { job } => Self::Fenced { job },
            Cause::SessionOver(session) => Self::SessionOver(session),
            Cause::LockHeld {
                name,
                owner,
                retry_after,
            } => Self::LockHeld {
                name,
                owner,
                retry_after,
            },
            Cause::LockLost { name } => Self::LockLost { name },
            Cause::Key(fault) => Conflict(fault.to_string()),
            Cause::NotWelcome(fault) => Self::NotWelcome(fault),
            Cause::Full { table, max } => Self::Full {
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
                Conflict(format!("the dependency {job} is {phase}"))
            }
            Cause::JobFinished { job, phase } => Conflict(format!("{job} is already {phase}")),
            Cause::NotRequeueable { job, phase } => {
                let phase = match phase {
                    JobPhase::Leased => "running",
                    phase => phase.as_str(),
                };
                Conflict(format!("{job} is {phase}: only dead and cancelled jobs can be requeued"))
            }
            Cause::UniqueKeyTaken { job, other } => {
                Conflict(format!("{other} has the unique key of {job} now"))
            }
            Cause::NotRunning { job, phase } => Conflict(format!("{job} is {phase}, not running")),
            Cause::AlreadyFounded { cluster } => {
                Conflict(format!("the cluster already has the id {cluster}"))
            }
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
            Cause::AlreadyChampion { model } => {
                Conflict(format!("{} is already the champion", model.short()))
            }
            Cause::NeverChampion {
                model,
                configuration,
            } => Conflict(format!(
                "{} was never champion of {configuration}",
                model.short()
            )),
            Cause::NotCandidate { model } => {
                Conflict(format!("{} already has a verdict", model.short()))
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
            Cause::JoinTokenExists { id } => Conflict(format!("join token {id} already exists")),
            Cause::VoterNotRevocable { node } => Conflict(format!(
                "node {node} is a voter and has the certificate authority's key, so revoking it would protect nothing"
            )),
            Cause::RotationRunning { authority } => Conflict(format!(
                "a rotation to authority {} is under way",
                authority.short()
            )),
            Cause::AuthorityChanged {
                authority,
                expected,
            } => Conflict(format!(
                "the current authority is {}, not {}",
                authority.short(),
                expected.short()
            )),
            Cause::NoRotation { authority } => Conflict(format!(
                "there is no rotation to authority {}",
                authority.short()
            )),
            Cause::RotationStepTooEarly { current, step } => Conflict(format!(
                "the rotation is in phase {current}; phase {step} comes later"
            )),
            Cause::RotationPhaseDiffers { current, phase } => {
                Conflict(format!("the rotation is in phase {current}, not {phase}"))
            }
            Cause::RotationWaiting { nodes, first } => Conflict(format!(
                "the rotation is waiting for {nodes} nodes, including {first}"
            )),
            Cause::NoVoterHasKey => {
                Conflict("no voter has the key of the new authority yet".to_owned())
            }
            Cause::RotationNotAbortable { authority } => Conflict(format!(
                "nodes already have certificates of authority {}; finish the rotation instead",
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
                "voter {node} is unreachable or does not support level {level}; upgrade and start it, or `node retire` it if it is lost"
            )),
            Cause::NameNotPrintable { kind } => {
                Invalid(format!("{kind} must be printable ASCII without spaces"))
            }
            Cause::ProgressBeyondTotal { done, total } => {
                Invalid(format!("the progress {done} exceeds the total {total}"))
            }
            Cause::EmptySegment => Invalid("the segment contains no games".to_owned()),
            Cause::WrongOutput { kind } => {
                Invalid(format!("{kind} jobs do not produce that kind of output"))
            }
            Cause::DuplicateOption => Invalid("a job has the same option twice".to_owned()),
            Cause::TooManyGrants => Invalid("too many grants in one entry".to_owned()),
            Cause::SettingTooLong { key, bytes } => Invalid(format!(
                "the value of setting `{key}` has {bytes} bytes; at most {SETTING_BYTES_MAX} are allowed"
            )),
            Cause::GpuMemoryWithoutDevice => {
                Invalid("a job that needs GPU memory must ask for a CUDA device".to_owned())
            }
            Cause::OutputOfTask => Invalid("a task has no outputs".to_owned()),
            Cause::InvalidSetup => Invalid("the job's terms do not suit a user's task".to_owned()),
            Cause::NoOutput { job } => Invalid(format!(
                "{job} is no task, array or member of this tenant, so its output cannot be an input"
            )),
            Cause::NotFinished { job, phase } => {
                Conflict(format!("{job} is {phase}; cancel it first"))
            }
            Cause::UnknownUpload { blob } => {
                Unknown(format!("upload {}; upload it again", blob.short()))
            }
            Cause::OverQuota { quota: 0, .. } => Conflict(
                "the tenant has no room for these files; raise `tasks.quota-mib`, or start a node with a larger `--store`"
                    .to_owned(),
            ),
            Cause::OverQuota { quota, .. } => Conflict(format!(
                "the tenant's files would pass its quota of {} MiB; delete jobs, or raise `tasks.quota-mib`",
                quota >> 20
            )),
            Cause::DependencyGone { job } => Conflict(format!(
                "the dependency {job} is no longer kept, and may have failed; submit the job anew"
            )),
            Cause::InputGone { job } => Conflict(format!(
                "{job} is no longer kept, and neither is the output that this job reads; submit both anew"
            )),
            Cause::NoRoom { limit } => Conflict(format!(
                "the tenant's jobs fill its room of {} MiB; free some with `job delete`, and submit with a \
                 shorter `--keep` or as an array",
                limit >> 20
            )),
            Cause::LabelsUnsorted => Invalid("labels must be sorted and unique".to_owned()),
            Cause::JoinTokenForVoter => Invalid(
                "a join token admits only workers; a voter needs the cluster's credential"
                    .to_owned(),
            ),
            Cause::SameAuthority => Invalid("an authority cannot replace itself".to_owned()),
            Cause::OpeningsMiscounted => {
                Invalid("the openings of the match do not add up to its games".to_owned())
            }
            Cause::MatchAgainstSelf { player } => {
                Invalid(format!("{player} cannot play a match against itself"))
            }
        }
    }
}

impl Display for Cause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Refusal::from(self.clone()).fmt(f)
    }
}

impl std::error::Error for Cause {}

impl Display for NameKind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "the name of a lock",
            Self::LockOwner => "the owner of a lock",
            Self::SettingKey => "the key of a setting",
            Self::SettingAuthor => "the author of a setting",
            Self::Tenant => "the name of a tenant",
            Self::Label => "a label",
            Self::Task => "the name of a task",
        })
    }
}

fn out_of_range(quantity: Quantity, value: u64) -> String {
    let [value, min, max] = quantity.format(value);
    let found = match quantity {
        Quantity::SubmittedJobs => format!("the submission has {value} jobs"),
        Quantity::PayloadBytes => format!("the payload has {value} bytes"),
        Quantity::UniqueKeyBytes => format!("the unique key has {value} bytes"),
        Quantity::Dependencies => format!("the job has {value} dependencies"),
        Quantity::JobSlots => format!("the job needs {value} slots"),
        Quantity::Attempts => format!("the job asks for {value} attempts"),
        Quantity::TimeLimit => format!("the time limit is {value}"),
        Quantity::Period => format!("the job recurs every {value}"),
        Quantity::Labels => format!("there are {value} labels"),
        Quantity::NameBytes(kind) => format!("{kind} has {value} bytes"),
        Quantity::LabelBytes(kind) => format!("{kind} has {value} bytes"),
        Quantity::Quotas => format!("{value} configurations have a quota"),
        Quantity::ReportedAttempts => format!("the report has {value} attempts"),
        Quantity::Tasks => format!("the worker offers {value} tasks"),
        Quantity::Files => format!("the command names {value} files"),
        Quantity::ZoneBytes => format!("the zone has {value} bytes"),
        Quantity::Keep => format!("the results are to be kept for {value}"),
        Quantity::Inputs => format!("the job has {value} inputs"),
        Quantity::Members => format!("the array has {value} members"),
        Quantity::ResultBytes => format!("the result has {value} bytes"),
        Quantity::UploadBytes => format!("the file has {value} bytes"),
        Quantity::FolderParts => format!("the folder has {value} pieces"),
        Quantity::Outputs => format!("the job has {value} outputs"),
        Quantity::CheckpointBytes => format!("the checkpoint has {value} bytes"),
        Quantity::ShapeBytes => format!("the name of the network shape has {value} bytes"),
        Quantity::MatchGames => format!("the match has {value} games"),
        Quantity::OfferedSlots => format!("the worker offers {value} slots"),
        Quantity::NodeNameBytes => format!("the node name has {value} bytes"),
        Quantity::AddressBytes => format!("the address has {value} bytes"),
        Quantity::DrainGrace => format!("the grace period of the drain is {value}"),
        Quantity::LockTtl => format!("the lock is requested for {value}"),
        Quantity::Weight => format!("the weight is {value}"),
        Quantity::ReasonBytes => format!("the reason has {value} bytes"),
        Quantity::JoinTokenUses => format!("the join token is for {value} nodes"),
        Quantity::JoinTokenLifetime => format!("the join token is valid for {value}"),
        Quantity::AuthorityBytes => format!("the authority's certificate has {value} bytes"),
    };
    match quantity.range() {
        (0, _) => format!("{found}; at most {max} are allowed"),
        (_, u64::MAX) => format!("{found}; the minimum is {min}"),
        _ => format!("{found}; {min} to {max} are allowed"),
    }
}

fn capacity(table: &Capacity) -> String {
    let name = match table {
        Capacity::Queue => "the queue",
        Capacity::QueueMemory => "the queue's memory",
        Capacity::Configurations => "the list of configurations",
        Capacity::ArchiveOutbox => "the list of archive batches that voters have yet to copy",
        Capacity::Roster => "the roster",
        Capacity::Locks => "the table of locks",
        Capacity::Settings => "the table of settings",
        Capacity::Shares => "the table of shares",
        Capacity::Tenants => "the list of tenants",
        Capacity::JobClasses => "the list of distinct job requirements",
        Capacity::JoinTokens => "the table of join tokens",
        Capacity::Certificates => "the table of certificates",
        Capacity::Revocations => "the table of revocations",
        Capacity::Uploads => "the table of tasks' files, from which `job delete` removes some,",
        Capacity::KeptResults => "the memory for tasks' results, which `job delete` frees,",
        Capacity::TenantJobs(tenant) => {
            return format!("the share of tenant `{tenant}` in the queue");
        }
    };
    name.to_owned()
}
