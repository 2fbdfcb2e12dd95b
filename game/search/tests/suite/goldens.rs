//! Compares the search with mctx and an independent max^n reference. Every simulation must take the same path.

use riftmesh_search::halving::considered_visits;
use riftmesh_search::transform::{TreeNodeView, argmax};
use riftmesh_search::{
    Algorithm, GumbelSettings, PuctSettings, RootBatching, Search, SearchOutcome, SearchSettings,
    Tactics, ValueTransform, run,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::common::{GraphEvaluator, GraphGame, State};

const TOLERANCE: f64 = 1e-9;

#[derive(Deserialize)]
struct File<C> {
    cases: Vec<C>,
}

#[derive(Deserialize)]
struct TransformConfig {
    value_scale: f64,
    maxvisit_init: f64,
    rescale_values: bool,
    use_mixed_value: bool,
}

#[derive(Deserialize)]
struct SearchCase<C, E> {
    id: String,
    players: usize,
    config: C,
    states: Vec<State>,
    #[serde(default)]
    gumbel: Vec<f64>,
    expect: SearchExpect<E>,
}

#[derive(Deserialize)]
struct GumbelConfig {
    num_simulations: u32,
    max_num_considered_actions: u32,
    #[serde(flatten)]
    transform: TransformConfig,
}

/// `root_value` and `q_vector` are in the max^n file, `root_value_mover` in the two-player ones.
#[derive(Deserialize)]
struct SearchExpect<E> {
    trace: Vec<Vec<u32>>,
    visit_counts: Vec<u32>,
    q_mover: Vec<Option<f64>>,
    root_value: Option<Vec<f64>>,
    root_value_mover: Option<f64>,
    q_vector: Option<Vec<Option<Vec<f64>>>>,
    action: Option<usize>,
    #[serde(flatten)]
    root: E,
}

#[derive(Deserialize)]
struct NodeExpect {
    mixed_value: f64,
    completed_q: Vec<f64>,
    scaled_q: Vec<f64>,
    improved_policy: Vec<f64>,
}

pub fn cases<C: DeserializeOwned>(name: &str, count: usize) -> Vec<C> {
    let path = format!("{}/tests/data/{name}", env!("CARGO_MANIFEST_DIR"));
    let file: File<C> = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    assert_eq!(file.cases.len(), count, "{name}");
    file.cases
}

fn transform(config: &TransformConfig) -> ValueTransform {
    ValueTransform {
        scale: config.value_scale,
        visits_offset: config.maxvisit_init,
        rescale: config.rescale_values,
        mix: config.use_mixed_value,
    }
}

/// Asserts equality within `TOLERANCE`, which is relative for magnitudes above 1.
fn assert_close(id: &str, what: &str, got: &[f64], expected: &[f64]) {
    assert_eq!(got.len(), expected.len(), "{id}: {what}");
    for (got, expected) in got.iter().zip(expected) {
        let same = got == expected || (got - expected).abs() <= TOLERANCE * expected.abs().max(1.0);
        assert!(same, "{id}: {what}: got {got}, expected {expected}");
    }
}

#[test]
fn schedules_match_mctx() {
    #[derive(Deserialize)]
    struct Case {
        m: u32,
        n: u32,
        sequence: Vec<u32>,
    }
    for Case { m, n, sequence } in cases("seq_halving.json", 172) {
        assert_eq!(considered_visits(m, n), sequence, "m {m} n {n}");
    }
}

/// Checks every intermediate value of a node, so that a failure points to one formula.
#[test]
fn node_arithmetic_matches_mctx() {
    #[derive(Deserialize)]
    struct Case {
        config: TransformConfig,
        logits: Vec<f64>,
        raw_value: f64,
        q_mover: Vec<Option<f64>>,
        visit_counts: Vec<u32>,
        gumbel: Vec<f64>,
        considered_visit: u32,
        expect: Expect,
    }
    #[derive(Deserialize)]
    struct Expect {
        #[serde(flatten)]
        node: NodeExpect,
        interior_scores: Vec<f64>,
        interior_action: usize,
        root_scores: Vec<Option<f64>>,
        root_action: usize,
    }
    let cases: Vec<Case> = cases("node_transforms.json", 120);
    for (number, case) in cases.iter().enumerate() {
        let id = &format!("case {number}");
        let q: Vec<f64> = case.q_mover.iter().map(|q| q.unwrap_or(0.0)).collect();
        let view = TreeNodeView {
            logits: &case.logits,
            visits: &case.visit_counts,
            q: &q,
            raw: case.raw_value,
        };
        let transform = transform(&case.config);
        let expect = &case.expect;
        check_node(id, &transform, view, &expect.node);
        let interior = transform.interior_scores(view);
        assert_close(id, "interior", &interior, &expect.interior_scores);
        assert_eq!(argmax(&interior), expect.interior_action, "{id}");
        let mut root = transform.root_scores(view, &case.gumbel);
        for (score, visits) in root.iter_mut().zip(view.visits) {
            if *visits != case.considered_visit {
                *score = f64::NEG_INFINITY;
            }
        }
        let expected = expect.root_scores.iter();
        let expected: Vec<f64> = expected.map(|it| it.unwrap_or(f64::NEG_INFINITY)).collect();
        assert_close(id, "root", &root, &expected);
        assert_eq!(argmax(&root), expect.root_action, "{id}");
    }
}

fn check_node(id: &str, transform: &ValueTransform, view: TreeNodeView<'_>, expect: &NodeExpect) {
    let mixed = transform.mixed_value(view);
    assert_close(id, "mixed value", &[mixed], &[expect.mixed_value]);
    let completed = Vec::from_iter(transform.completed_q(view));
    assert_close(id, "completed", &completed, &expect.completed_q);
    assert_close(id, "scaled", &transform.scaled_q(view), &expect.scaled_q);
    let policy = transform.improved_policy(view);
    assert_close(id, "policy", &policy, &expect.improved_policy);
}

/// Runs the search of `case`, and checks its paths, visits and values.
fn check_search<C, E>(case: &SearchCase<C, E>, settings: SearchSettings) -> SearchOutcome<usize> {
    let (id, expect, mover) = (&case.id, &case.expect, case.states[0].mover);
    let game = GraphGame::new(case.states.clone(), case.players);
    let mut search = Search::with_noise(game, settings, case.gumbel.clone());
    let outcome = run(&mut search, &mut GraphEvaluator);
    assert_eq!(search.paths().collect::<Vec<_>>(), expect.trace, "{id}");
    assert_eq!(outcome.visits, expect.visit_counts, "{id}");
    for (got, expected) in outcome.move_values.iter().zip(&expect.q_mover) {
        let got = got.map(|values| values[mover]);
        assert_close(id, "q", got.as_slice(), expected.as_slice());
    }
    assert!(expect.root_value.is_some() || expect.root_value_mover.is_some());
    if let Some(root) = &expect.root_value {
        assert_close(id, "root value", outcome.values.seats(case.players), root);
    }
    if let Some(root) = expect.root_value_mover {
        assert_close(id, "root value", &[outcome.values[mover]], &[root]);
    }
    let vectors = expect.q_vector.iter().flatten();
    for pair in outcome.move_values.iter().zip(vectors) {
        if let (Some(got), Some(expected)) = pair {
            assert_close(id, "q vector", got.seats(case.players), expected);
        }
    }
    outcome
}

/// Whole searches with alternating and repeated movers and values z and -z.
#[test]
fn two_player_searches_match_mctx() {
    check_gumbel(cases("search_2p_mctx.json", 40));
}

/// Whole searches with two, three and four seats and value vectors.
#[test]
fn maxn_searches_match_the_reference() {
    check_gumbel(cases("search_maxn_reference.json", 48));
}

fn check_gumbel(cases: Vec<SearchCase<GumbelConfig, NodeExpect>>) {
    for case in cases {
        let (id, root, expect) = (&case.id, &case.states[0], &case.expect);
        let gumbel = GumbelSettings {
            considered_max: case.config.max_num_considered_actions,
            transform: transform(&case.config.transform),
            noise_scale: 1.0,
            batching: RootBatching::Single,
            root_visits: 0,
            tactics: Tactics::Off,
            ..GumbelSettings::default()
        };
        let settings = Algorithm::Gumbel(gumbel).with_budget(case.config.num_simulations);
        let outcome = check_search(&case, settings);
        assert_eq!(Some(outcome.action()), expect.action, "{id}");
        let values = outcome.move_values.iter();
        let view = TreeNodeView {
            logits: &root.logits,
            visits: &outcome.visits,
            q: &Vec::from_iter(values.map(|it| it.map_or(0.0, |it| it[root.mover]))),
            raw: outcome.raw_values[root.mover],
        };
        check_node(id, &gumbel.transform, view, &expect.root);
        assert_close(id, "policy", &outcome.policy, &expect.root.improved_policy);
    }
}

/// Whole PUCT searches without noise.
#[test]
fn puct_searches_match_mctx() {
    #[derive(Deserialize)]
    struct Config {
        num_simulations: u32,
        pb_c_init: f64,
        pb_c_base: f64,
        min_value: f64,
        max_value: f64,
    }
    #[derive(Deserialize)]
    struct Expect {
        visit_policy: Vec<f64>,
    }
    for case in cases::<SearchCase<Config, Expect>>("search_2p_puct_mctx.json", 12) {
        let puct = PuctSettings {
            c_init: case.config.pb_c_init,
            c_base: case.config.pb_c_base,
            value_min: case.config.min_value,
            value_max: case.config.max_value,
            ..PuctSettings::default()
        };
        let settings = Algorithm::Puct(puct).with_budget(case.config.num_simulations);
        let policy = check_search(&case, settings).policy;
        assert_close(&case.id, "policy", &policy, &case.expect.root.visit_policy);
    }
}
