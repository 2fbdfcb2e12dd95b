//! The leader's rules for commands that come with an API key, or from a worker that joined with a token.

use riftmesh_base::{BlobHash, FencingToken, JobId, NodeId, Scope};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::data::DataVerb;
use riftmesh_statemachine::job::{JobKind, Output};
use riftmesh_statemachine::rotation::RotationVerb;
use riftmesh_statemachine::submission::NewTask;
use riftmesh_statemachine::task::{QUOTA_KEY, QUOTA_MIB, TaskVerb, Uploader};
use riftmesh_statemachine::terms::{JobRequest, KeyScope};
use riftmesh_statemachine::trust::TrustVerb;
use riftmesh_statemachine::trust::keys::KeyRecord;
use riftmesh_tasks::process::project::COMMAND_TASK;
use riftmesh_tasks::settings::PYTHON_TASK;

use crate::peers::protocol::KeyedRequest;
use crate::runtime::settings::{Mebibytes, Setting, declare};

declare! {
    /// Lets keys with the scope `submit` run any code on the workers that allow it: commands with `riftmesh run`, and
    /// functions with the task `python`.
    const MAY_RUN_PYTHON: Setting<bool> = Setting::new("keys.python", false);
    /// The size of the inputs, outputs and logs of each tenant's tasks. Copies do not count. Until it is set, a tenant
    /// also gets at most half of the stores' room.
    const QUOTA: Setting<Mebibytes> = Setting::new(QUOTA_KEY, Mebibytes(QUOTA_MIB));
}

fn report_of(body: &Body) -> Option<(JobId, FencingToken)> {
    match body {
        Body::Progress { job, token, .. }
        | Body::Complete { job, token, .. }
        | Body::Fail { job, token, .. }
        | Body::Release { job, token, .. }
        | Body::Checkpoint { job, token, .. }
        | Body::ReplayDiffered { job, token, .. }
        | Body::TimedOut { job, token } => Some((*job, *token)),
        Body::Task(verb) => verb.lease(),
        _ => None,
    }
}

/// True unless a worker needs the command to be a member, run jobs and keep their files.
pub fn is_order(body: &Body) -> bool {
    let is_about_itself = matches!(
        body,
        Body::AdmitNode(_)
            | Body::OpenSession { .. }
            | Body::ExpireSession { .. }
            | Body::Claim { .. }
            | Body::ReportTime { .. }
            | Body::AddHolder { .. }
            | Body::Files { .. }
            | Body::Data {
                verb: DataVerb::Merge(_),
                ..
            }
            | Body::Trust(TrustVerb::Rotate(RotationVerb::Adopt { .. }))
    );
    !is_about_itself && report_of(body).is_none()
}

/// Returns the files that a command makes games, networks or checkpoints, which every worker may fetch.
fn published_by(body: &Body) -> Vec<BlobHash> {
    let of_output = |output: &Output| match output {
        Output::Segment(segment) => vec![segment.hash],
        Output::Model(model) => vec![model.hash, model.manifest],
        Output::Match(_) => Vec::new(),
    };
    match body {
        Body::Complete { outputs, .. } => outputs.iter().flat_map(of_output).collect(),
        Body::Checkpoint { checkpoint, .. } => vec![checkpoint.blob],
        Body::Data {
            verb: DataVerb::Merge(merge),
            ..
        } => vec![merge.hash],
        _ => Vec::new(),
    }
}

/// Checks that a worker that joined with a token only does its own jobs. One with the credential could pose as a voter
/// anyway.
pub fn permit_token_worker(worker: NodeId, body: &Body, state: &State) -> Result<(), String> {
    if !state.joined_with_token(worker) {
        return Ok(());
    }
    if is_order(body) {
        return Err(format!(
            "worker {worker} may not order this without a key: give --key, or ask a voter's machine; `riftmesh key create` there makes a key"
        ));
    }
    let published = published_by(body);
    if published.into_iter().any(|file| state.is_private(file)) {
        return Err(format!("worker {worker} may not publish a tenant's file"));
    }
    let Some((job, token)) = report_of(body) else {
        return Ok(());
    };
    // Fencing tokens are no secret: every reader sees the current ones, and the next ones can be guessed.
    let lease = state.job_record(job).and_then(|job| job.state.lease());
    let is_foreign = lease.is_some_and(|lease| lease.token == token && lease.node != worker);
    if is_foreign || token.index() > state.applied() {
        return Err(format!("worker {worker} does not hold job {job}"));
    }
    Ok(())
}

/// Checks that `key` may make `request`, and gives submitted jobs the key's tenant.
pub fn permit_key(
    key: &KeyRecord,
    request: &mut KeyedRequest,
    state: &State,
) -> Result<(), String> {
    let tenant = key.tenant.as_deref().unwrap_or_default();
    let denied = || {
        let (id, scope) = (&key.id, key.scope);
        Err(format!(
            "key {id} has the scope {scope}, which does not allow this order; use an admin key"
        ))
    };
    let body = match (key.scope, request) {
        (Scope::Admin, _) => return Ok(()),
        (Scope::Submit, KeyedRequest::Propose(command)) => &mut command.body,
        _ => return denied(),
    };
    match body {
        Body::Submit(submission) => submission.jobs.iter_mut().try_for_each(|job| {
            check_kind(Some(job.request.spec.kind))?;
            assign_tenant(&mut job.request, tenant)
        }),
        Body::SubmitTasks { jobs, .. } => {
            jobs.iter().try_for_each(|it| check_task(it, tenant, state))
        }
        Body::Task(TaskVerb::Upload {
            by: Uploader::Tenant(by),
            ..
        }) if by == tenant => Ok(()),
        Body::Requeue { job, .. } => {
            check_owner(*job, tenant, state)?;
            check_kind(state.job_record(*job).and_then(|job| job.spec.kind()))
        }
        Body::Cancel { job, .. }
        | Body::TakeBack { job, .. }
        | Body::Task(
            TaskVerb::Delete { job }
            | TaskVerb::CancelMember { array: job, .. }
            | TaskVerb::RetryMember { array: job, .. },
        ) => check_owner(*job, tenant, state),
        _ => denied(),
    }
}

/// Denies the built-in jobs whose outputs the learning loop trains on or promotes.
fn check_kind(kind: Option<JobKind>) -> Result<(), String> {
    match kind {
        Some(kind @ (JobKind::Selfplay | JobKind::Train)) => Err(format!(
            "a {kind} job changes what the cluster learns; use an admin key"
        )),
        Some(JobKind::Evaluate) | None => Ok(()),
    }
}

fn check_task(job: &NewTask, tenant: &str, state: &State) -> Result<(), String> {
    check_kind(job.spec.kind())?;
    if job.terms.tenant != tenant || job.terms.scope != KeyScope::Tenant || job.spec.setup.is_none()
    {
        let tenant = describe(tenant);
        return Err(format!("this key submits tasks only for {tenant}"));
    }
    if let Some(task @ (PYTHON_TASK | COMMAND_TASK)) = job.spec.task.name()
        && !MAY_RUN_PYTHON.read(state).unwrap_or(false)
    {
        return Err(format!(
            "only admin keys may use the task `{task}`, which runs any code; `riftmesh config set keys.python true` lets others"
        ));
    }
    Ok(())
}

fn assign_tenant(job: &mut JobRequest, tenant: &str) -> Result<(), String> {
    if !job.terms.tenant.is_empty() && job.terms.tenant != tenant {
        return Err(format!(
            "this key submits jobs only for {}; leave the tenant out",
            describe(tenant)
        ));
    }
    tenant.clone_into(&mut job.terms.tenant);
    // In a wider scope, a unique key could suppress the jobs of other tenants or of the scheduler.
    if let Some(unique) = &mut job.spec.unique_key {
        if job.terms.scope == KeyScope::Configuration {
            *unique = format!("{}/{unique}", job.spec.configuration);
        }
        job.terms.scope = KeyScope::Tenant;
    }
    Ok(())
}

/// An unknown job is denied too, because another tenant's job could get its id before the command is applied.
fn check_owner(job: JobId, tenant: &str, state: &State) -> Result<(), String> {
    let record = state.job_record(job);
    let Some(record) = record.filter(|record| record.terms.tenant == tenant) else {
        let tenant = describe(tenant);
        return Err(format!("this key is for {tenant}, which has no job {job}"));
    };
    let is_planned = match record.spec.kind() {
        None => record.is_planned(),
        // The owner of a job from before level 9 is a guess from its unique key. A submit key can choose that, but not
        // the planner's scope.
        Some(_) => {
            (record.is_planned() && record.terms.scope == KeyScope::Cluster)
                || state.scheduled_jobs().any(|(other, _)| other.id == job)
        }
    };
    if is_planned {
        return Err(format!(
            "job {job} belongs to the learning loop; use an admin key"
        ));
    }
    Ok(())
}

fn describe(tenant: &str) -> String {
    match tenant {
        "" => "the default tenant".to_owned(),
        _ => format!("tenant `{tenant}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::world::HealthWorld;

    use riftmesh_base::LogIndex;
    use riftmesh_statemachine::command::Command;
    use riftmesh_statemachine::job::{JobOwner, JobSpec};
    use riftmesh_statemachine::script::Script;
    use riftmesh_statemachine::terms::Terms;

    use riftmesh_api::keys::ApiKey;

    /// Nodes 5 and 6 joined with a token. Node 6 runs job 1 of tenant `a`, and job 2 of tenant `b` waits.
    fn cluster() -> Script {
        let mut script = Script::new();
        for line in [
            "found ; admit n1 voter ; token 1 secret=aa uses=9 until=900s",
            "join 1 n5 secret=aa key=c5 wall=1s ; join 1 n6 secret=aa key=c6 wall=1s",
            "admit n6 worker ; open n6 ; submit self-play hex8_2p tenant=a ; claim s1 1",
            "submit self-play hex8_2p tenant=b",
        ] {
            let output = script.line(line).unwrap().join("\n");
            assert!(!output.contains("refused"), "{output}");
        }
        script
    }

    fn as_tenant_a(scope: Scope, body: Body) -> Result<Body, String> {
        let secret = ApiKey::generate();
        let key = KeyRecord {
            id: secret.id(),
            hash: secret.hash(),
            name: String::new(),
            scope,
            tenant: Some("a".to_owned()),
            rate: None,
            simulations: None,
            created: riftmesh_base::Millis(1),
            expires: None,
            revoked: false,
        };
        let mut request = KeyedRequest::Propose(Command { origin: None, body });
        permit_key(&key, &mut request, cluster().state())?;
        let KeyedRequest::Propose(command) = request else {
            panic!("{request:?}")
        };
        Ok(command.body)
    }

    #[test]
    fn token_workers_give_no_orders_whatever_an_older_build_stored() {
        let mut script = cluster();
        script.line("set workers.may-order to true").unwrap();
        let may_cancel = |node| {
            permit_token_worker(NodeId(node), &Body::cancel(JobId(1)), script.state()).is_ok()
        };
        assert!(!may_cancel(5));
        assert!(may_cancel(7), "it holds the credential");
    }

    #[test]
    fn only_an_admin_key_adds_games_or_models() {
        for kind in JobKind::ALL {
            let spec = JobSpec::plain(kind, "hex8_2p".parse().unwrap(), "{}");
            let allowed = |scope| as_tenant_a(scope, Body::submit(vec![spec.clone()])).is_ok();
            assert_eq!(allowed(Scope::Submit), kind == JobKind::Evaluate);
            assert!(allowed(Scope::Admin));
        }
        let retry = as_tenant_a(Scope::Submit, Body::requeue(JobId(1)));
        assert!(retry.unwrap_err().contains("use an admin key"));
    }

    #[test]
    fn token_workers_report_only_on_their_own_jobs() {
        let script = cluster();
        let (state, job) = (script.state(), JobId(1));
        let may_report = |node, token| {
            permit_token_worker(NodeId(node), &Body::TimedOut { job, token }, state).is_ok()
        };
        let held = state.job_record(job).unwrap().state.lease().unwrap().token;
        assert!(may_report(6, held));
        assert!(!may_report(5, held));
        let next = FencingToken::new(LogIndex(state.applied().0 + 1), 0);
        assert!(!may_report(5, next));
        assert!(
            may_report(5, FencingToken(1)),
            "a former holder must hear that it is fenced"
        );
    }

    #[test]
    fn a_submit_key_changes_only_its_tenants_jobs() {
        for order in [Body::cancel, Body::take_back] {
            let allowed =
                |job| Scope::ALL.map(|scope| as_tenant_a(scope, order(JobId(job))).is_ok());
            assert_eq!(allowed(1), [false, false, true, true]);
            assert_eq!(allowed(2), [false, false, false, true]);
            assert_eq!(allowed(3), [false, false, false, true]);
        }
    }

    #[test]
    fn a_submit_key_cannot_change_a_planners_named_task() {
        let mut world = HealthWorld::at_level(9, 0);
        let [users, planners] =
            [JobOwner::User, JobOwner::Planner].map(|owner| world.submit_named(owner));
        assert_eq!(check_owner(users, "", &world.state), Ok(()));
        let refusal = check_owner(planners, "", &world.state).unwrap_err();
        assert!(refusal.contains("use an admin key"), "{refusal}");
    }

    #[test]
    fn a_job_keeps_its_owner_through_its_end_and_a_retry() {
        let mut script = Script::new();
        script.line("admit n1 voter").unwrap();
        for level in 2..=8 {
            script.line(&format!("upgrade {level} n1")).unwrap();
        }
        for line in [
            "submit train hex8_2p key=train/resnet/1 scope=tenant ; cancel j1",
            "submit train hex8_2p key=train/resnet/2 planned ; cancel j2",
            "upgrade 9 n1",
            "submit train hex8_2p key=train/resnet/3 planned ; cancel j3 ; requeue j3",
        ] {
            let output = script.line(line).unwrap().join("\n");
            assert!(!output.contains("refused"), "{output}");
            assert!(check_owner(JobId(2), "", script.state()).is_err(), "{line}");
        }
        let may_change = |job| check_owner(JobId(job), "", script.state()).is_ok();
        assert_eq!([1, 2, 3].map(may_change), [true, false, false]);
    }

    #[test]
    fn jobs_and_their_unique_keys_get_the_keys_tenant() {
        let submit = |tenant: &str, scope| {
            let mut spec = JobSpec::plain(JobKind::Evaluate, "hex8_2p".parse().unwrap(), "{}");
            spec.unique_key = Some("nightly".to_owned());
            let terms = Terms {
                tenant: tenant.to_owned(),
                scope,
                ..Terms::default()
            };
            Body::submit_with(vec![JobRequest { spec, terms }], false)
        };
        let sent = |tenant| as_tenant_a(Scope::Submit, submit(tenant, KeyScope::default()));
        assert_eq!(sent(""), Ok(submit("a", KeyScope::Tenant)));
        assert_eq!(sent("a"), sent(""));
        assert!(sent("b").unwrap_err().contains("only for tenant `a`"));
    }

    #[test]
    fn the_learning_loops_jobs_are_not_the_default_tenants() {
        let mut script = cluster();
        script
            .line("submit self-play hex8_2p ; submit self-play hex8_2p key=selfplay/hex8_2p/1")
            .unwrap();
        for level in 2..=8 {
            script.line(&format!("upgrade {level} n1")).unwrap();
        }
        assert_eq!(check_owner(JobId(3), "", script.state()), Ok(()));
        let refusal = check_owner(JobId(4), "", script.state()).unwrap_err();
        assert!(refusal.contains("learning loop"), "{refusal}");
    }
}
