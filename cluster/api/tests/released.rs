//! The Rust types of the release da96ae3 keep their fields and variants.
//!
//! The lists name every public struct and enum of that release's `riftmesh-api`, and those of `riftmesh-statemachine`
//! that it exposes, by their released paths. They leave out structs with private fields, and `Body`, which may change.
//! These tests fail by no longer compiling. A list may gain a name, which the changelog then gives, but never lose one.

use riftmesh_api as api;
use riftmesh_statemachine as state;

/// Compiles if each struct can be taken apart and built from exactly these fields.
macro_rules! structs {
    ($($name:ty => $($field:ident)+;)+) => {$({
        type Released = $name;
        let _: fn(Released) -> Released = |Released { $($field),+ }| Released { $($field),+ };
    })+};
}

/// Compiles if each enum has exactly these variants, with exactly these fields.
macro_rules! enums {
    ($($name:ty => $($variant:ident $(($($item:tt)+))? $({ $($field:ident),* })?),+;)+) => {$({
        type Released = $name;
        let _: fn(Released) = |value| match value {
            $(Released::$variant $(($($item)+))? $({ $($field: _),* })? => {})+
        };
    })+};
}

#[test]
fn structs_have_exactly_their_released_fields() {
    structs! {
        api::answers::AttemptAnswer => node name outcome reason began began_date ended ended_date;
        api::answers::AuthorityAnswer => trusted rotation;
        api::answers::CertificateAnswer => cluster role authority trusted key issued renews expires expires_in_ms
            authority_expires holds_authority refused;
        api::answers::CertificatesAnswer => certificates revoked;
        api::answers::ChampionAnswer => number model rating_milli_elo standard_error_milli_elo holders;
        api::answers::DeviceReport => index model driver memory_mib memory_used_mib busy_percent;
        api::answers::Envelope<()> => node name mode applied_index term leader_contact_ms answer;
        api::answers::JobAnswer => record submitted_date changed_date time_limit_ms trace attempts processor_ms
            suspended_ms;
        api::answers::JobCounts => waiting ready running done dead;
        api::answers::LeaderAnswer => node name address term quorum_ack_ms confirmed;
        api::answers::LearningAnswer => state weight share used reason rows_to_training transferred_from values;
        api::answers::LearningValue => key value source chosen;
        api::answers::LoadReport => cores cpu_percent memory_mib memory_used_mib;
        api::answers::LockAnswer => record since_date until_date;
        api::answers::MatchRequest => configuration candidate opponent games key;
        api::answers::MemberAnswer => node name role address advertised relay http state generation version rtt_us
            draining drained_in_ms labels zone protocols report told_ms since_ms session slots jobs work resting
            rights withheld;
        api::answers::MemberChangeAnswer => done said members_index;
        api::answers::MemberRequest => order expected;
        api::answers::ModelEnteredAnswer => model configuration is_new;
        api::answers::NodeReport => devices load;
        api::answers::PingAnswer => node address rtt_us lost traffic;
        api::answers::PingRequest => node timeout_ms;
        api::answers::ProgressAnswer => configuration phase games rows now_ms running champion verdicts last_match
            losses learning;
        api::answers::ProtocolRange => oldest newest;
        api::answers::QuorumAnswer => confirmed voters needed failure_tolerance;
        api::answers::RaftAnswer => status names autopilot;
        api::answers::ReportAnswer => age_ms report;
        api::answers::RotationAnswer => next phase begun done awaited;
        api::answers::RunningAnswer => job kind node done total;
        api::answers::SettingAnswer => record changed_date;
        api::answers::SettingChangeAnswer => change at_date;
        api::answers::SnapshotAnswer => index;
        api::answers::StatusAnswer => health problems problem_details silences cluster leader quorum members
            members_up sessions slots jobs progress;
        api::answers::TimingAnswer => pause_tolerance_ms closed_port_ms silent_down_ms silent_jobs_ms unheard_jobs_ms;
        api::answers::VerdictAnswer => number model promoted reason;
        api::answers::VoterAnswer => node name address leader up lag contact_ms;
        api::answers::WorkAnswer => done failed lost returned trouble rests_for_ms slow drained_for;
        api::data::CurveAnswer => configuration points;
        api::data::CurvePointAnswer => at_ms date games rows games_per_second rows_per_second model steps losses
            champion elo elo_error against_random against_heuristic against_two_turn sampled_games moves_per_game
            wins_by_seat endings;
        api::data::DataSummary => configuration games rows files rows_listed rows_available bytes_listed;
        api::data::GameFile => hash serial games rows bytes model origin holders;
        api::data::PushAnswer => configuration hash games rows is_new;
        api::data::SegmentList => last rows;
        api::data::WinCount => wins games;
        api::diagnosis::DiagnosedState => version date raft mesh;
        api::diagnosis::NodeDiagnosis => state options metrics log events events_error;
        api::diagnosis::NodeLogs => lines;
        api::event_history::StoredEvent => unix_ms date kind what index node name text detail;
        api::event_history::StoredEventPage => events cursor more end kept_since lost_bytes;
        api::event_history::StoredEventQuery => since until kind node cursor limit;
        api::events::ChangeEvent => id index at date name text detail job;
        api::events::EventId => index effects;
        api::events::EventPage => gap changes next more jobs;
        api::events::EventPageQuery => after filter job with_jobs;
        api::events::JobStatus => id kind tenant configuration state node done total note trace;
        api::filter::JobListQuery => filter before limit;
        api::filter::ListFilter => kind state configuration tenant node since;
        api::filter::ListedJob => record submitted_date changed_date;
        api::history::HistoryAnswer => jobs archived next broken;
        api::history::HistoryQuery => kind state configuration job from limit;
        api::keys::KeyList => keys strict;
        api::keys::WhoAmI => scope key tenant simulations;
        api::orders::Levels => at known;
        api::orders::OrderAnswer => said reply;
        api::orders::OrderMark => after;
        api::orders::OrderRequest => client order;
        api::payload::TrainParameters => seed shape parent segments list rate steps batch rows recipe;
        api::play::MoveAnswer => action seat probabilities values line simulations milliseconds model;
        api::play::MoveProbability => action probability;
        api::play::MoveRequest => configuration position moves swap last_standing_rounds simulations milliseconds
            level seed;
        api::play::PlayersAnswer => players;
        api::play::PositionPrediction => moves probabilities values model;
        api::play::PredictAnswer => predictions;
        api::play::PredictRequest => positions;
        api::play::ServedModel => configuration name hash;
        api::problem::Problem => code severity subject summary advice since age_ms silenced;
        api::problem::ProblemSilence => code subject reason for_ms;
        api::problem::SealAnswer => sealed;
        api::problem::SealRequest => address;
        api::problem::SilenceAnswer => silence by left_ms;
        state::Origin => client seq;
        state::archive::ArchiveLink => number hash;
        state::command::Command => origin body;
        state::job::Grant => job token attempt losses spec;
        state::job::JobRecord => id last_token spec state failures losses progress submitted changed note outputs
            terms;
        state::job::JobSpec => kind configuration payload priority unique_key after not_before needs retry;
        state::job::Lease => session node token since;
        state::job::ModelRecord => hash bytes manifest parent shape rows steps holder;
        state::job::Needs => slots device;
        state::job::RetryPolicy => attempts_max backoff backoff_max;
        state::job::SegmentRecord => hash bytes games rows model holder;
        state::lock::LockGuard => name token;
        state::lock::LockRecord => name owner token since until;
        state::models::ModelEntry => record number state evidence verdict holders registered changed;
        state::preemption::JobCheckpoint => blob bytes done holder;
        state::rotation::AuthorityChange => present next at;
        state::setting::SettingChange => revision key value author at;
        state::setting::SettingRecord => key value revision author changed;
        state::setting::SettingWrite => key value expected author guard;
        state::submission::NewJob => request options purpose;
        state::submission::Submission => jobs yielding ordered_at;
        state::terms::JobRequest => spec terms;
        state::terms::TenantShare => weight jobs_live_max slots_max;
        state::terms::Terms => tenant labels gpu_memory_mib after scope every;
        state::trust::CertificateRecord => node role key token issued expires;
        state::trust::NewToken => id secret role uses expires at rights;
        state::trust::Revocation => node at until reason;
        state::trust::Spend => token secret node key at;
        state::trust::keys::KeyRecord => id hash name scope tenant rate simulations created expires revoked;
        state::trust::rate::RequestRate => requests seconds;
    }
}

#[test]
fn enums_have_exactly_their_released_variants() {
    enums! {
        api::answers::EventLine => Applied { index, effects }, Gap;
        api::answers::Health => Healthy, Degraded, NoQuorum;
        api::answers::LearningState => Learning, Paused, Finished, Invalid, Removed;
        api::answers::MeshHappening => Joined { address }, Returned { address }, Suspected, Recovered, Died, Left,
            Moved { from, to }, Forgotten;
        api::answers::MeshLine => Seen { at, node, name, generation, what }, Gap;
        api::answers::Query => Status, Leader, Quorum, Members, Jobs { kind, state, limit }, Job(_), Models, Model(_),
            Progress, Queue, Locks, Settings, SettingChanges(_), Lineage(_), Raft, Tokens, Certificates, Authority,
            History(_), OrderMark, JobList(_), FilteredHistory(_, _), Events(_), Data(_);
        api::answers::ReadMode => Linearizable, Stale, Bounded, Gossip;
        api::answers::ReadWish => Newest, Linearizable, Bounded(_), Stale;
        api::answers::ValueSource => Configuration, All, StartOption, Board, Preset;
        api::client::CallFailure => Refused(_), Unavailable(_), Unknown(_), Forgotten(_);
        api::data::DataQuery => Summary, Files(_, _), Mergeable(_), Ratings(_), Curves(_);
        api::event_history::EventKind => Job, Node, Mesh, Leader, Model, Data, Setting, Lock, Trust, Problem, Cluster,
            Gap;
        api::events::StreamEvent => Live {}, Unavailable { reason }, Gap {}, Change(_), Progress(_), End(_);
        api::history::HistoryPlace => After(_), Batch(_), Within(_, _);
        api::orders::Order => CancelJob(_), RetryJob(_), TakeJobBack(_), JudgeModel { configuration, model,
            expected }, RejectModel { configuration, model, reason }, RollBackModel { configuration, model, expected,
            reason }, WriteSetting(_), Lock(_), RaiseLevel, SetTenant { tenant, share }, CreateToken(_),
            RevokeToken(_), RevokeCertificate { node, reason }, DrainNode { node, within }, UndrainNode(_),
            ForgetNode(_), ForceRotation(_), AbortRotation, SubmitJobs { jobs, give_way }, SubmitJobsWith { jobs,
            give_way }, Key(_), AllowNode { node, rights },
            LoseCopies { node, files }, WriteOff { configuration, files };
        api::payload::InitialPlayer => Untrained, Heuristic;
        api::payload::Payload => Selfplay { beginner, seed, games, simulations, full_percent, shape, engine,
            temperature, progress_percent, pie_rule, recipe }, Train(_),
            Evaluate { seed, shape, candidate, opponent, games };
        api::problem::ProblemCode => NoQuorum, ConsensusFailed, DiskFull, ReplayDiffers, VoterDown, AutopilotBlocked,
            LeaderUnstable, LinkFlapping, ClockSkew, DiskSlow, CertificateExpiring, AuthorityExpiring, NoWorkers,
            JobsUnschedulable, JobsDead, JobStalled, QueueGrowing, GpuIdle, NodeCooldown, NodeFailing, NodeDrained,
            SettingInvalid, NothingPlanned, NothingFinished, NothingLearned, WebhookFailing, WorkerGone,
            WorkersMayOrder, Unknown;
        api::problem::Severity => Note, Warning, Critical;
        state::command::Loss => Silent, Down, Died, Replaced, Left, Process, TakenBack, Drained, CannotStart, NoSpace,
            NoDevice, MissingInput, Stalled;
        state::effect::Effect => ClusterFounded { cluster }, NodeAdmitted { node }, NodeDraining { node, drain },
            NodeForgotten { node }, SessionOpened { session, node }, SessionEnded { session, node, reason },
            JobReady { job }, JobGranted { job, session, token }, JobLost { job, token, reason }, JobFailed { job,
            token }, JobDone { job }, JobCancelling { job, session, token }, JobCancelled { job }, JobDead { job },
            SegmentAccepted { configuration, segment }, SegmentRetired { configuration, segment },
            ModelRegistered { configuration, model, number }, ModelPromoted { configuration, model, previous },
            ModelRejected { configuration, model }, ModelRolledBack { configuration, from, to },
            ModelRetired { configuration, model }, MatchCounted { configuration, games }, LockAcquired { name,
            token }, LockReleased { name, token }, LockExpired { name, token }, SettingChanged { key, revision },
            LevelRaised { level }, TenantChanged { tenant }, JobRecurs { job, next }, Trust(_), JobCheckpointed { job,
            token, blob }, CheckpointRetired { job, blob }, JobYielding { job, session, token, until },
            ArchiveClosed { link }, ArchiveStored { link }, JobGaveWay { job, token }, JobsOrdered { jobs, node,
            what }, JobReturned { job, token, reason }, CooldownStarted { node, until }, CooldownEnded { node };
        state::job::DeviceNeed => Any, Cuda;
        state::job::JobKind => Selfplay, Train, Evaluate;
        state::job::JobPhase => Waiting, Delayed, Ready, Leased, Cancelling, Done, Cancelled, Dead;
        state::job::JobState => Waiting, Delayed { until }, Ready, Leased(_), Cancelling(_), Done, Cancelled, Dead;
        state::job::Output => Segment(_), Model(_), Match(_);
        state::job::Player => Random, Heuristic, Untrained { simulations }, Model { model, simulations },
            Engine { engines, model, simulations };
        state::lock::LockVerb => Acquire { name, owner, ttl }, Renew { name, token, ttl }, Release { name, token };
        state::models::ModelState => Candidate, Promoted, Rejected { reason }, Superseded, RolledBack { reason };
        state::models::Verdict => Promoted { reason }, Rejected { reason }, Undecided { reason };
        state::note::Note<()> => Text(_), Value(_);
        state::order::Ordered => Submitted, Cancelled, Requeued, TakenBack;
        state::purpose::JobPurpose => Selfplay, Training, Promotion { candidate, champion }, Baseline { model,
            opponent }, PolicyRating { model };
        state::reply::Refusal => Fenced { job }, SessionOver(_), Unknown(_), Conflict(_), Invalid(_), Full { what,
            max, retry_after }, StaleSequence { seq, last }, LockHeld { name, owner, retry_after }, LockLost { name },
            NotWelcome(_), Forgotten { since };
        state::reply::Reply => Done, Session { session, ttl }, Submitted { jobs }, Granted { grants },
            Judged { verdict, champion }, Cancelled { job }, Refused(_), Locked { token, until },
            Revision { revision }, GrantedFrom { grants, checkpoints }, Yield { job, until }, GrantedWith { grants,
            checkpoints, options }, Accounts { accounts };
        state::rotation::RotationEvent => Began { next }, Adopted { node, step }, Renewing { next }, Ended { present,
            retired }, Aborted { next };
        state::rotation::RotationPhase => Trusting, Renewing;
        state::rotation::RotationVerb => Begin(_), Adopt { node, authority, step }, Advance { phase, force, at },
            Abort;
        state::setting::Expected => Any, Absent, Revision(_);
        state::submission::JobOption => TimeLimit(_), Trace(_);
        state::terms::AfterPolicy => AllDone, AnyDone, AllOver;
        state::terms::KeyScope => Cluster, Configuration, Tenant;
        state::trust::JoinFault => UnknownToken, WrongSecret, TokenExpired, TokenRevoked, TokenUsedUp, NodeTaken,
            NodeRevoked, NotCertified;
        state::trust::TrustEvent => TokenCreated { id }, TokenRevoked { id }, NodeJoined { node, token },
            CertificateRenewed { node }, NodeRevoked { node }, Rotation(_), KeyCreated { id }, KeyRevoked { id },
            KeyRotated { old, new };
        state::trust::TrustVerb => CreateToken(_), RevokeToken { id }, SpendToken(_), RenewCertificate { node, key,
            at }, RevokeCertificate { node, reason, at }, Rotate(_), Key(_), Allow { node, rights };
        state::trust::keys::KeyVerb => Create(_), Revoke(_), Rotate { old, new, grace };
    }
}
