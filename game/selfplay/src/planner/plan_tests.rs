//! Tests of the planner on constructed facts.

use std::assert_matches;

use riftmesh_base::Seed;
use riftmesh_learning::NetShape;
use riftmesh_statemachine::job::DeviceNeed;
use riftmesh_statemachine::note::ModelReason;

use super::*;
use crate::planner::settings::Preset;
use crate::promotion::gate::{PromotionGate, gate};

fn settings() -> LoopSettings {
    LoopSettings::for_any_board(Preset::Tiny, "hex8_2p".parse().unwrap(), Seed(7))
}

fn hash(n: u8) -> BlobHash {
    BlobHash([n; 32])
}

fn model(n: u8, is_candidate: bool) -> ModelFact {
    ModelFact {
        hash: hash(n),
        is_candidate,
        is_lost: false,
        was_promoted: !is_candidate,
        shape: "tiny".to_owned(),
        rows: u64::from(n) * 2_000,
        lineage: Lineage {
            ancestry: Ancestry::Promoted,
            origin: NetworkOrigin::Continued,
            continues_parent: true,
            has_successor: false,
        },
        evidence: Evidence::default(),
        bare_match: true,
        passes_promotion_test: false,
        baselines: vec![BaselineStatus::Missed; 2],
        regression: None,
    }
}

fn segments(rows: u64) -> Vec<SegmentFact> {
    let segment = |n: u64| SegmentFact {
        rows: 500,
        end: (n + 1) * 500,
    };
    (0..rows / 500).map(segment).collect()
}

fn facts(rows: u64) -> LoopFacts {
    LoopFacts {
        slots: 2,
        match_games: 40,
        verdict_rows: 48_000,
        rows,
        segments: segments(rows),
        serial: 40,
        ..LoopFacts::default()
    }
}

fn kinds(jobs: &[PlannedJob]) -> Vec<JobKind> {
    jobs.iter().map(|job| job.spec.kind).collect()
}

#[test]
fn without_workers_nothing_is_queued() {
    let mut facts = facts(9_000);
    facts.slots = 0;
    assert!(plan(&facts, &settings()).is_empty());
}

/// Planning must be idempotent, because the scheduler runs several times a second.
#[test]
fn a_plan_that_was_submitted_is_not_made_again() {
    let mut facts = facts(2_000);
    facts.champion = Some(hash(9));
    facts.models = vec![
        ModelFact {
            bare_match: false,
            baselines: vec![BaselineStatus::Open; 2],
            rows: 0,
            ..model(9, false)
        },
        ModelFact {
            rows: 48_000,
            ..model(1, true)
        },
    ];
    let jobs = plan(&facts, &settings());
    assert_eq!(jobs.len(), 4, "{jobs:?}");
    facts.live = jobs.into_iter().map(|job| job.purpose).collect();
    assert!(plan(&facts, &settings()).is_empty());
}

#[test]
fn enough_new_rows_trigger_training_with_bounded_steps() {
    assert!(!kinds(&plan(&facts(7_999), &settings())).contains(&JobKind::Train));
    let jobs = plan(&facts(8_000), &settings());
    let order = order(&jobs);
    assert_eq!((order.steps, order.parent, order.rows), (375, None, 8_000));
}

#[test]
fn lost_rows_do_not_trigger_training() {
    let mut facts = facts(18_000);
    facts.models = vec![ModelFact {
        rows: 14_000,
        ..model(1, false)
    }];
    let is_due = |facts: &LoopFacts| kinds(&plan(facts, &settings())).contains(&JobKind::Train);
    assert!(is_due(&facts));
    facts.segments.remove(30);
    assert!(!is_due(&facts), "3,500 rows are left of the 4,000 new ones");
    facts.segments.push(SegmentFact {
        rows: 500,
        end: 18_500,
    });
    facts.rows = 18_500;
    let order = order(&plan(&facts, &settings()));
    assert_eq!((order.rows, order.steps), (18_500, 187));
}

/// A verdict takes hundreds of games: training does not wait for it.
#[test]
fn training_continues_during_evaluation() {
    let mut facts = facts(30_000);
    facts.models = vec![model(1, true)];
    let kinds = kinds(&plan(&facts, &settings()));
    let count = |kind| kinds.iter().filter(|known| **known == kind).count();
    assert_eq!((count(JobKind::Evaluate), count(JobKind::Train)), (1, 1));
}

/// The newest network of a lineage is evaluated every `rows_judged` rows. A network that starts a lineage always is.
#[test]
fn candidates_are_evaluated_at_row_intervals() {
    let mut facts = facts(0);
    let at = |n: u8, rows| ModelFact {
        rows,
        ..model(n, true)
    };
    facts.champion = Some(hash(1));
    facts.models = vec![at(1, 14_000), at(2, 26_000), at(3, 61_999)];
    facts.models[0].evidence.simulations = 16;
    facts.models[0].is_candidate = false;
    facts.models[1].lineage.has_successor = true;
    let next_candidate = |facts: &LoopFacts| next_candidate(facts).map(|model| model.hash);
    let passed_over = |facts: &LoopFacts| -> Vec<_> {
        let models = facts.models.iter();
        let over = models.filter(|model| is_passed_over(facts, model));
        over.map(|model| model.hash).collect()
    };
    assert_eq!(next_candidate(&facts), None);
    assert_eq!(passed_over(&facts), [hash(2)]);
    facts.models[2].rows += 1;
    assert_eq!(next_candidate(&facts), Some(hash(3)));
    // A candidate whose match has started is no longer skipped.
    facts.live = vec![JobPurpose::Promotion {
        candidate: hash(2),
        champion: facts.champion,
    }];
    assert_eq!(next_candidate(&facts), Some(hash(2)));
    assert!(passed_over(&facts).is_empty());
    facts.live.clear();
    facts.models[2].rows = 30_000;
    facts.models[2].lineage.continues_parent = false;
    assert_eq!(next_candidate(&facts), Some(hash(3)));
}

#[test]
fn the_first_candidate_plays_the_untrained_network() {
    let mut facts = facts(2_000);
    facts.models = vec![model(1, true)];
    let jobs = plan(&facts, &settings());
    let payload = Payload::from_json(&jobs[0].spec.payload).unwrap();
    assert_matches!(
        payload,
        Payload::Evaluate {
            opponent: Player::Untrained { simulations: 16 },
            games: 40,
            ..
        }
    );
}

/// After falling back to an older parent, the step count covers all rows that this parent has not seen.
#[test]
fn training_continues_from_the_latest_unrejected_network() {
    let mut facts = facts(26_000);
    facts.champion = Some(hash(1));
    facts.models = (1..=4)
        .map(|n| ModelFact {
            rows: u64::from(n) * 3_500,
            ..model(n, n == 4)
        })
        .collect();
    let on = order(&plan(&facts, &settings()));
    assert_eq!((on.parent, on.steps), (Some(hash(4)), 562));
    for model in &mut facts.models[1..] {
        model.lineage.ancestry = Ancestry::Rejected;
    }
    let back = order(&plan(&facts, &settings()));
    assert_eq!((back.parent, back.steps), (Some(hash(1)), 1_054));
    facts.models[0].lineage.ancestry = Ancestry::Rejected;
    assert_eq!(order(&plan(&facts, &settings())).parent, None);
}

fn order(jobs: &[PlannedJob]) -> TrainParameters {
    let train = jobs.iter().find(|job| job.spec.kind == JobKind::Train);
    match Payload::from_json(&train.unwrap().spec.payload) {
        Ok(Payload::Train(order)) => order,
        other => panic!("{other:?}"),
    }
}

/// A new shape starts from the champion and the existing games, and the old lineage resumes if the setting is changed
/// back.
#[test]
fn new_shape_starts_its_own_lineage() {
    let mut facts = facts(20_000);
    facts.champion = Some(hash(1));
    facts.models = vec![ModelFact {
        rows: 19_000,
        ..model(1, false)
    }];
    assert!(!kinds(&plan(&facts, &settings())).contains(&JobKind::Train));
    let parity = LoopSettings {
        shape: NetShape::Parity,
        ..settings()
    };
    let first = order(&plan(&facts, &parity));
    assert_eq!(
        (first.shape, first.parent),
        (NetShape::Parity, Some(hash(1)))
    );

    facts.models.extend((2..5).map(|n| ModelFact {
        shape: "parity".to_owned(),
        rows: 20_000,
        ..model(n, false)
    }));
    (facts.rows, facts.segments) = (40_000, segments(40_000));
    assert_eq!(order(&plan(&facts, &parity)).parent, Some(hash(4)));
    assert_eq!(order(&plan(&facts, &settings())).parent, Some(hash(1)));
}

#[test]
fn a_larger_shape_grows_from_the_champion() {
    let first = |shape, is_lost| {
        let mut facts = facts(1_000_000);
        facts.draws_in_time = Some(64_000);
        facts.champion = Some(hash(1));
        facts.models = vec![ModelFact {
            shape: "small".to_owned(),
            rows: 999_999,
            is_lost,
            ..model(1, false)
        }];
        let mut settings = settings();
        settings.shape = shape;
        order(&plan(&facts, &settings))
    };
    let larger = first(NetShape::Parity, false);
    assert_eq!(larger.parent, Some(hash(1)));
    let draws = larger.steps * u64::from(larger.batch);
    assert_eq!(draws, 64_000, "new rows would pile up during a longer one");
    assert_eq!(first(NetShape::Parity, true).parent, None);
    assert_eq!(first(NetShape::Tiny, false).parent, None);
}

/// Games at a lower budget than the first ones do not count, so such a match would never end.
#[test]
fn a_match_ends_at_the_budget_at_which_it_began() {
    let mut facts = facts(0);
    facts.models = vec![model(1, true)];
    facts.models[0].evidence.simulations = 64;
    let payload = Payload::from_json(&plan(&facts, &settings())[0].spec.payload).unwrap();
    let Payload::Evaluate { opponent, .. } = payload else {
        panic!("{payload:?}");
    };
    assert_eq!(opponent, Player::Untrained { simulations: 64 });
}

#[test]
fn gpu_preset_trains_on_cuda() {
    let gpu = LoopSettings::preset(Preset::Gpu, "hex8_2p".parse().unwrap(), Seed(7));
    let jobs = plan(&facts(140_000), &gpu);
    assert_eq!(kinds(&jobs), [JobKind::Train]);
    assert_eq!(jobs[0].spec.needs.device, DeviceNeed::Cuda);
}

#[test]
fn steps_grow_with_the_window() {
    // The window for a million rows is 251,000 rows.
    assert_eq!(steps_max(&facts(1_000_000), &settings(), true) / 100, 39);
    let first = order(&plan(&facts(1_000_000), &settings()));
    assert_eq!(first.steps / 100, 3 * 39, "without a parent");
}

#[test]
fn a_trainer_that_is_behind_publishes_in_time() {
    let draws = |in_time, models| {
        let facts = LoopFacts {
            draws_in_time: Some(in_time),
            models,
            ..facts(1_000_000)
        };
        order(&plan(&facts, &settings())).steps * 64
    };
    assert_eq!(draws(64_000, vec![model(1, false)]), 64_000);
    assert_eq!(draws(0, vec![model(1, false)]), 24_000, "twice the usual");
    assert!(draws(64_000, Vec::new()) > 250_000, "without a parent");
}

#[test]
fn consecutive_dead_jobs_cause_backoff() {
    let mut facts = facts(14_000);
    facts.now = Millis(5_000);
    let earliest = |facts: &LoopFacts| plan(facts, &settings())[0].spec.not_before;
    for (deaths, time) in [(2, 0), (3, 6_000), (5, 9_000), (60, 65_000)] {
        facts.deaths.insert(JobKind::Train, deaths);
        assert_eq!(earliest(&facts), Millis(time));
    }
}

/// A candidate that has beaten the champion plays only the baselines that the champion clears.
#[test]
fn candidate_must_meet_the_baselines_that_the_champion_clears() {
    use BaselineStatus::{Clear, Missed, Open, Reached};
    let winner = |baselines: [BaselineStatus; 2]| ModelFact {
        passes_promotion_test: true,
        baselines: baselines.to_vec(),
        ..model(2, true)
    };
    let mut facts = facts(0);
    facts.champion = Some(hash(1));
    facts.models = vec![
        ModelFact {
            baselines: vec![Clear, Reached],
            ..model(1, false)
        },
        winner([Open, Open]),
    ];
    let jobs = plan(&facts, &settings());
    let matches = jobs.iter().filter(|job| job.spec.kind == JobKind::Evaluate);
    let keys: Vec<_> = matches
        .filter_map(|job| job.spec.unique_key.clone())
        .collect();
    assert_eq!(keys, [format!("floor/random/{}/40", hash(2).short())]);

    let settings = settings();
    let gate = |baselines| gate(&facts, &settings, &winner(baselines));
    assert_eq!(gate([Open, Missed]), PromotionGate::Pending);
    assert_eq!(gate([Reached, Missed]), PromotionGate::Open);
    let reason = ModelReason::BelowBaseline {
        opponent: Player::Random,
        percent: 85,
    };
    assert_eq!(gate([Missed, Reached]), PromotionGate::Closed(reason));
}

/// A candidate with a regression would be rolled back right after its promotion.
#[test]
fn regressed_candidate_is_rejected() {
    let mut facts = facts(0);
    facts.champion = Some(hash(1));
    let winner = ModelFact {
        passes_promotion_test: true,
        regression: Some(Box::new(Regression {
            opponent: Player::Random,
            score: (20, 40),
            earlier: hash(1),
            earlier_score: (40, 40),
        })),
        ..model(2, true)
    };
    facts.models = vec![model(1, false), winner.clone()];
    assert_matches!(
        gate(&facts, &settings(), &winner),
        PromotionGate::Closed(ModelReason::CandidateRegressed(_))
    );
}

#[test]
fn no_baseline_is_binding_without_a_champion() {
    let mut facts = facts(0);
    let first = ModelFact {
        passes_promotion_test: true,
        ..model(1, true)
    };
    facts.models = vec![first.clone()];
    assert_eq!(gate(&facts, &settings(), &first), PromotionGate::Open);
}

#[test]
fn the_champion_meets_the_search_of_two_turns_only_after_many_rows() {
    let mut facts = facts(0);
    facts.champion = Some(hash(1));
    for (rows, is_due) in [(249_999, false), (250_000, true)] {
        facts.unmeasured_rows = rows;
        assert_eq!(two_turn_job(&facts, &settings()).is_some(), is_due);
    }
}
