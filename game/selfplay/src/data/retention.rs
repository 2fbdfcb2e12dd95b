//! Says which games are a configuration's training window, and what a loss of files costs it.

use std::collections::BTreeSet;

use riftmesh_api::files::ConfigurationLoss;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId, Seed};
use riftmesh_node::runtime::settings::raised_limit;
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::models::StoredModel;
use riftmesh_statemachine::query::SegmentEntry;
use riftmesh_statemachine::retention::Retention;
use riftmesh_statemachine::{Body, State};

use super::window::UsableFiles;
use crate::planner::keys::setting_key;
use crate::planner::list::LearningList;
use crate::planner::settings::{LoopSettings, Preset};

/// No row is stored in fewer bytes.
const ROW_BYTES_MIN: u64 = 8;

/// Returns the serial number at which the window starts, or zero if it has all segments. `rows` says how much of it
/// a file fills.
fn window_start(
    state: &State,
    settings: &LoopSettings,
    rows: impl Fn(&SegmentEntry) -> u64,
) -> u64 {
    let name = &settings.configuration;
    let mut left = settings.rows_needed(state.ledger(name).rows);
    let mut newest_first = state.segments(name);
    let oldest = newest_first.find(|entry| {
        left = left.saturating_sub(rows(entry));
        left == 0
    });
    oldest.map_or(0, |entry| entry.serial)
}

/// True if a voter made the file, or a store has fetched it and so checked its size. The mere word of a worker
/// must not push older files out.
fn is_confirmed(state: &State, file: BlobHash, origin: NodeId) -> bool {
    let has_checked = |holder: NodeId| holder != origin && state.is_store(holder);
    state.is_voter(origin) || state.holders(file).into_iter().any(has_checked)
}

/// Returns a limit in bytes against which only confirmed files count. Each file comes with its size and origin.
fn limit(
    state: &State,
    mebibytes: u64,
    files: impl Iterator<Item = (BlobHash, u64, NodeId)>,
) -> u64 {
    let claimed = files.filter(|(file, _, origin)| !is_confirmed(state, *file, *origin));
    claimed.fold(mebibytes.saturating_mul(1 << 20), |limit, (_, bytes, _)| {
        limit.saturating_add(bytes)
    })
}

/// Returns the commands that move the windows and apply the limits in bytes. `gone` holds the nodes that gossip has
/// lost.
pub fn due_commands(state: &State, gone: &BTreeSet<NodeId>) -> Vec<Body> {
    let usable = UsableFiles::of(state, gone);
    // A setting that cannot be read may be the one that keeps the files.
    let mut entries = LearningList::of(state).entries();
    entries.retain(|entry| entry.invalid.is_none());
    let due = entries.into_iter().filter_map(|entry| {
        let name = &entry.settings.configuration;
        let games = state.segments(name).map(|entry| &entry.record);
        let games = games.map(|it| (it.hash, it.bytes, it.holder));
        let networks = state.models(name).map(|model| &model.record);
        let networks = networks.map(|it| (it.hash, it.bytes, it.holder));
        let rows = |segment: &SegmentEntry| {
            let record = &segment.record;
            let counts =
                usable.contains(segment) && is_confirmed(state, record.hash, record.holder);
            u64::from(counts) * u64::from(record.rows).min(record.bytes / ROW_BYTES_MIN)
        };
        let retention = Retention {
            window_start: window_start(state, &entry.settings, rows),
            game_bytes: limit(state, entry.settings.keep_games_mib, games),
            network_bytes: limit(state, entry.settings.keep_networks_mib, networks),
        };
        let configuration = entry.settings.configuration;
        let is_due = state.is_retention_due(&configuration, retention);
        is_due.then_some(Body::Retain {
            configuration,
            retention,
        })
    });
    due.collect()
}

pub fn hold_back_games(bodies: &mut Vec<Body>, lacks_room: impl Fn(&ConfigurationName) -> bool) {
    bodies.retain_mut(|body| {
        let Body::Submit(submission) = body else {
            return true;
        };
        submission.jobs.retain(|job| {
            let spec = &job.request.spec;
            spec.kind != JobKind::Selfplay || !lacks_room(&spec.configuration)
        });
        !submission.jobs.is_empty()
    });
}

/// Returns the commands that raise each configuration's limits in bytes, where they are below what it has.
pub fn limits_that_keep(state: &State) -> Vec<Body> {
    let list = LearningList::of(state);
    let writes = state.configurations().flat_map(|name| {
        // The first release recorded no start options, so its configurations have no entries yet.
        let usual = || LoopSettings::preset(Preset::Tiny, name.clone(), Seed(0));
        let settings = list.entry(name).map_or_else(usual, |entry| entry.settings);
        let games = state.segments(name).map(|it| it.record.bytes);
        let games = games.fold(0, u64::saturating_add);
        let networks = state.models(name).map(|it| it.record.bytes);
        let networks = networks.fold(0, u64::saturating_add);
        [
            ("keep-games", settings.keep_games_mib, games),
            ("keep-networks", settings.keep_networks_mib, networks),
        ]
        .map(|(key, mib, bytes)| raised_limit(setting_key(Some(name), key), mib, bytes))
    });
    writes.flatten().collect()
}

pub fn losses(state: &State, lost: &BTreeSet<BlobHash>) -> Vec<ConfigurationLoss> {
    if lost.is_empty() {
        return Vec::new();
    }
    let list = LearningList::of(state);
    let names = state.configurations();
    let losses = names.map(|name| loss(state, name, &list, lost));
    let is_harmed = |loss: &ConfigurationLoss| {
        loss.lost_window_rows + loss.lost_old_rows > 0 || !loss.lost_networks.is_empty()
    };
    losses.filter(is_harmed).collect()
}

fn loss(
    state: &State,
    name: &ConfigurationName,
    list: &LearningList,
    lost: &BTreeSet<BlobHash>,
) -> ConfigurationLoss {
    let mut loss = ConfigurationLoss::none(name.clone());
    let start = list.entry(name).map_or(0, |entry| {
        window_start(state, &entry.settings, |segment| segment.record.rows.into())
    });
    for entry in state.segments(name) {
        let rows = u64::from(entry.record.rows);
        let lost_rows = rows * u64::from(lost.contains(&entry.record.hash));
        if entry.serial >= start {
            loss.window_rows += rows;
            loss.lost_window_rows += lost_rows;
        } else {
            loss.lost_old_rows += lost_rows;
        }
    }
    for StoredModel { number, record, .. } in state.models(name) {
        if lost.contains(&record.hash) || lost.contains(&record.manifest) {
            loss.lost_networks.push(*number);
            if state.champion(name) == Some(record.hash) {
                loss.lost_champion = Some(*number);
            }
        }
    }
    loss
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Role;
    use riftmesh_statemachine::job::{JobSpec, SegmentRecord};
    use riftmesh_statemachine::setting::{Expected, SettingWrite};

    use super::*;
    use crate::data::tests::{apply, founded, import};
    use crate::planner::start::StartOptions;

    const VOTER: NodeId = NodeId(1);
    const WORKER: NodeId = NodeId(2);

    fn play(state: &mut State, file: u8, (rows, bytes): (u32, u64), holder: NodeId) {
        let hash = BlobHash([file; 32]);
        let segment = SegmentRecord {
            hash,
            bytes,
            games: 1,
            rows,
            model: None,
            holder,
        };
        import(state, segment);
    }

    /// Ten files of 1 MiB, of which the window needs one and the limit keeps four.
    fn state() -> State {
        let mut state = founded(&[(VOTER, Role::Voter), (WORKER, Role::Worker)], 9);
        let configurations = "hex8_2p".parse().unwrap();
        let start = StartOptions {
            configurations,
            ..StartOptions::default()
        }
        .to_string();
        for (key, value) in [
            ("start", start.as_str()),
            ("hex8_2p.window", "100"),
            ("hex8_2p.keep-games", "4MiB"),
        ] {
            let (key, value) = (format!("learning.{key}"), Some(value.to_owned()));
            let write = SettingWrite {
                key,
                value,
                expected: Expected::Any,
                author: "me".to_owned(),
                guard: None,
            };
            apply(&mut state, Body::WriteSetting(write));
        }
        (1..=10).for_each(|file| play(&mut state, file, (100_000, 1 << 20), VOTER));
        state
    }

    fn kept(state: &mut State) -> Vec<u8> {
        for body in due_commands(state, &BTreeSet::new()) {
            apply(state, body);
        }
        let name = "hex8_2p".parse().unwrap();
        Vec::from_iter(state.segments(&name).map(|it| it.record.hash.0[0]))
    }

    #[test]
    fn a_workers_claim_retires_nothing() {
        let mut state = state();
        assert_eq!(kept(&mut state), [10, 9, 8, 7]);
        play(&mut state, 11, (100_000, 1 << 40), WORKER);
        assert_eq!(kept(&mut state), [11, 10, 9, 8, 7]);
    }

    #[test]
    fn the_limits_of_an_upgrade_retire_nothing() {
        let mut state = state();
        for body in limits_that_keep(&state) {
            apply(&mut state, body);
        }
        assert_eq!(kept(&mut state).len(), 10);
        assert_eq!(limits_that_keep(&state), []);
    }

    #[test]
    fn only_the_games_that_lack_room_are_held_back() {
        let job = |kind, name: &str| JobSpec::plain(kind, name.parse().unwrap(), "{}");
        let games = job(JobKind::Selfplay, "hex8_2p");
        let others = vec![
            job(JobKind::Train, "hex8_2p"),
            job(JobKind::Selfplay, "hex8_3p"),
        ];
        let mixed = [vec![games.clone()], others.clone()].concat();
        let mut bodies = vec![Body::submit(vec![games]), Body::submit(mixed), Body::Tick];
        hold_back_games(&mut bodies, |name| name.as_str() == "hex8_2p");
        assert_eq!(bodies, [Body::submit(others), Body::Tick]);
    }

    #[test]
    fn lost_rows_are_divided_at_the_window() {
        let lost = [10, 8, 1].map(|file| BlobHash([file; 32])).into();
        let loss = losses(&state(), &lost).remove(0);
        assert_eq!(
            (loss.window_rows, loss.lost_window_rows, loss.lost_old_rows),
            (100_000, 100_000, 200_000)
        );
    }
}
