//! Validates commands before they enter the log.
//!
//! The state machine sees a command only after it is replicated, and a new rule there needs a new feature level. So the
//! limits that it lacks are enforced here. Without them, one worker could grow the state, or the time to apply an
//! entry, without bound.

use riftmesh_api::tasks::check_nesting;
use riftmesh_base::ConfigurationName;
use riftmesh_base::limits::NOTE_BYTES_MAX;
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::job::{JobKind, JobOwner, JobPhase};
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::task::{TaskResult, TaskVerb};
use riftmesh_statemachine::{State, check_name};

use crate::runtime::settings::SettingRegistry;

/// The total size limit for the errors of unfinished jobs. The queue's own limit excludes them, and in a full queue of
/// failing jobs they would fill most of a snapshot.
const ERRORS_BYTES_MAX: usize = 32 << 20;

/// Limits lock names, because refusals quote them and are stored in the deduplication table.
fn check_lock(name: &str) -> Result<(), String> {
    check_name(NameKind::Lock, name).map_err(|refusal| refusal.to_string())
}

/// The names that a cluster's commands may use.
pub struct Admission {
    pub settings: SettingRegistry,
    pub configurations: Vec<ConfigurationName>,
}

impl Admission {
    /// Validates a command, and truncates the error of a `Fail` to `error_bytes_max()`. Does not repeat the state
    /// machine's checks. Retrying an invalid command will not help.
    pub fn admit(
        &self,
        body: &mut Body,
        error_bytes_max: impl FnOnce() -> usize,
    ) -> Result<(), String> {
        match body {
            Body::Lock(
                LockVerb::Acquire { name, .. }
                | LockVerb::Renew { name, .. }
                | LockVerb::Release { name, .. },
            ) => check_lock(name),
            Body::WriteSetting(write) => {
                self.settings.check_write(write)?;
                write.guard.iter().try_for_each(|it| check_lock(&it.name))
            }
            Body::Claim { kinds, .. } if kinds.len() > JobKind::ALL.len() => Err(format!(
                "a claim of {} kinds of jobs: there are {}",
                kinds.len(),
                JobKind::ALL.len()
            )),
            Body::Fail { error, .. } => {
                error.truncate(error.floor_char_boundary(error_bytes_max()));
                Ok(())
            }
            // Clients could not read such a result, nor the other results in the same answer.
            Body::Task(TaskVerb::End { ending, .. }) => {
                if let TaskResult::Done(result) = &ending.result
                    && let Err(why) = check_nesting("the result", result)
                {
                    ending.result = TaskResult::failed(why, false);
                }
                Ok(())
            }
            Body::Submit(submission) if submission.jobs.iter().any(|job| job.purpose.is_some()) => {
                Err("only the scheduler can set the purpose of a job".to_owned())
            }
            Body::SubmitTasks { owner, .. } if *owner != JobOwner::User => {
                Err("only the scheduler can submit jobs for the planner".to_owned())
            }
            Body::SubmitTasks { jobs, .. } => {
                self.check_configurations(jobs.iter().filter_map(|job| job.spec.configuration()))
            }
            Body::RejectModel { reason, .. } | Body::Rollback { reason, .. }
                if reason.value().is_some() =>
            {
                Err("the reason must be text".to_owned())
            }
            Body::Submit(submission) => {
                let jobs = submission.jobs.iter();
                self.check_configurations(jobs.map(|job| &job.request.spec.configuration))
            }
            Body::RegisterModel { configuration, .. } | Body::ReportMatch { configuration, .. } => {
                self.check_configurations([&*configuration])
            }
            _ => Ok(()),
        }
    }

    /// Rejects unknown configurations, because the state has room for only a few and never removes any.
    fn check_configurations<'n>(
        &self,
        names: impl IntoIterator<Item = &'n ConfigurationName>,
    ) -> Result<(), String> {
        let known = &self.configurations;
        let Some(unknown) = names.into_iter().find(|name| !known.contains(name)) else {
            return Ok(());
        };
        let known = Vec::from_iter(known.iter().map(ConfigurationName::as_str)).join(", ");
        Err(format!(
            "`{unknown}` is not a configuration: expected one of {known}"
        ))
    }
}

pub fn error_bytes_max(state: &State) -> usize {
    let unfinished = JobPhase::ALL.into_iter().filter(|phase| !phase.is_final());
    let jobs: u64 = unfinished.map(|phase| state.jobs_in(phase)).sum();
    let share = ERRORS_BYTES_MAX / usize::try_from(jobs).unwrap_or(usize::MAX).max(1);
    share.min(NOTE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{BlobHash, FencingToken, JobId, LogIndex, Millis, NodeId, SessionId};
    use riftmesh_statemachine::command::{Batch, Command};
    use riftmesh_statemachine::job::{JobSpec, ModelRecord};
    use riftmesh_statemachine::lock::LockGuard;
    use riftmesh_statemachine::note::{ModelReason, Note};
    use riftmesh_statemachine::purpose::JobPurpose;
    use riftmesh_statemachine::setting::{Expected, SettingWrite};
    use riftmesh_statemachine::terms::{JobRequest, Terms};

    use super::*;

    const TOKEN: FencingToken = FencingToken(1 << 16);

    fn admission() -> Admission {
        Admission {
            settings: SettingRegistry::new(Vec::new()),
            configurations: vec!["hex8_2p".parse().unwrap()],
        }
    }

    fn is_admitted(mut body: Body) -> bool {
        admission().admit(&mut body, || NOTE_BYTES_MAX).is_ok()
    }

    fn job(configuration: &str) -> JobSpec {
        let configuration = configuration.parse().unwrap();
        JobSpec::plain(JobKind::Selfplay, configuration, "{}")
    }

    /// Otherwise the deduplication table could store a huge name for each of four thousand clients.
    #[test]
    fn long_lock_names_are_rejected() {
        for (name, fits) in [("training", true), (&*"x".repeat(5 << 20), false)] {
            let name = name.to_owned();
            let ttl = Millis::from_secs(60);
            let renew = LockVerb::Renew {
                name: name.clone(),
                token: TOKEN,
                ttl,
            };
            let release = LockVerb::Release {
                name: name.clone(),
                token: TOKEN,
            };
            let write = SettingWrite {
                key: "key".to_owned(),
                value: None,
                expected: Expected::Any,
                author: "ana".to_owned(),
                guard: Some(LockGuard { name, token: TOKEN }),
            };
            assert_eq!(is_admitted(Body::Lock(renew)), fits);
            assert_eq!(is_admitted(Body::Lock(release)), fits);
            assert_eq!(is_admitted(Body::WriteSetting(write)), fits);
        }
    }

    /// Each unknown name would permanently take one of the few configuration slots.
    #[test]
    fn unknown_configurations_are_rejected() {
        for (name, exists) in [("hex8_2p", true), ("mine_1", false)] {
            let spec = job(name);
            let request = || JobRequest {
                spec: spec.clone(),
                terms: Terms::default(),
            };
            let model = ModelRecord {
                hash: BlobHash([1; 32]),
                bytes: 1,
                manifest: BlobHash([2; 32]),
                parent: None,
                shape: "tiny".to_owned(),
                rows: 0,
                steps: 0,
                holder: NodeId(1),
            };
            let bodies = [
                Body::submit(vec![job("hex8_2p"), spec.clone()]),
                Body::submit_with(vec![request()], false),
                Body::submit_with(vec![request()], true),
                Body::RegisterModel {
                    configuration: spec.configuration.clone(),
                    model,
                },
            ];
            for body in bodies {
                assert_eq!(is_admitted(body.clone()), exists, "{body}");
            }
        }
    }

    /// Otherwise every ready job would be compared with a huge list.
    #[test]
    fn claim_with_too_many_kinds_is_rejected() {
        let claim = |kinds| Body::Claim {
            session: SessionId(1),
            kinds,
            jobs_max: 1,
            ahead: Default::default(),
        };
        assert!(is_admitted(claim(JobKind::ALL.to_vec())));
        assert!(!is_admitted(claim(vec![JobKind::Train; 1 << 20])));
    }

    /// A short queue keeps errors at full length. In a long queue they share a fixed total.
    #[test]
    fn errors_are_shorter_the_more_jobs_there_are() {
        let mut state = State::new();
        let mut kept = Vec::new();
        for jobs in [1, 200, 200] {
            let jobs = vec![job("hex8_2p"); jobs];
            for _ in 0..200 {
                let body = Body::submit(jobs.clone());
                let command = Command { origin: None, body };
                let index = LogIndex(state.applied().0 + 1);
                state.apply(index, &Batch::new(Millis(0), vec![command]));
            }
            let mut fail = Body::Fail {
                job: JobId(1),
                token: TOKEN,
                error: "é".repeat(NOTE_BYTES_MAX),
                retry: true,
            };
            admission()
                .admit(&mut fail, || error_bytes_max(&state))
                .unwrap();
            let Body::Fail { error, .. } = fail else {
                panic!("{fail}");
            };
            assert!(state.jobs_in(JobPhase::Ready) as usize * error.len() <= ERRORS_BYTES_MAX);
            kept.push(error.len());
        }
        assert_eq!(kept[0], NOTE_BYTES_MAX);
        assert!(kept[1] > kept[2] && kept[2] > 300, "{kept:?}");
    }

    #[test]
    fn clients_cannot_pose_as_the_scheduler() {
        let mut body = Body::submit(vec![job("hex8_2p")]);
        if let Body::Submit(submission) = &mut body {
            submission.jobs[0].purpose = Some(JobPurpose::Training);
        }
        assert!(!is_admitted(body));
        assert!(!is_admitted(Body::RejectModel {
            configuration: job("hex8_2p").configuration,
            model: BlobHash([1; 32]),
            reason: Note::Value(ModelReason::PassedOver)
        }));
    }
}
