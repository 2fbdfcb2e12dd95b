//! Turns weights into shares of time, by three rules: a target, less for a stalled configuration, and a floor.

use riftmesh_api::answers::LearningState;
use riftmesh_base::ConfigurationName;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::Player;

use super::growth::grow;
use super::keys::ListState;
use super::list::{LearningList, ListEntry};
use super::settings::LoopSettings;
use crate::promotion::baseline::score;
use crate::promotion::lineage::{NetworkOrigin, losses_in_a_row, with_origins};

/// A configuration's weight and the rules that adjust it. `None` switches a rule off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EffortRules {
    /// The share of time, relative to the other configurations.
    pub weight: u32,
    /// The champion's win rate against the heuristic, in percent, at which `at_target` applies.
    pub target: Option<u32>,
    pub at_target: AtTarget,
    /// The number of candidates rejected in a row at which the weight is halved. A narrow lead ends such a row.
    pub stall_after: Option<u32>,
    /// The least share while the configuration learns, in percent.
    pub floor: Option<u32>,
}

impl Default for EffortRules {
    fn default() -> Self {
        Self {
            weight: 1,
            target: None,
            at_target: AtTarget::Slow,
            stall_after: Some(3),
            floor: Some(2),
        }
    }
}

/// The consequence of reaching a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum AtTarget {
    /// A quarter of the weight counts.
    Slow,
    /// The configuration gets no more jobs.
    Stop,
}

#[derive(Debug, Clone)]
pub struct Effort {
    pub name: ConfigurationName,
    /// Only a learning configuration has a share.
    pub state: LearningState,
    /// The share, from 0 to 1.
    pub share: f64,
    /// The explanation of the state or share, for people.
    pub reason: String,
    pub entry: ListEntry,
}

/// Returns the champion's score against the heuristic, if there is a target. Copying the pairs is expensive.
fn score_for_target(state: &State, settings: &LoopSettings) -> MatchScore {
    let (name, simulations) = (&settings.configuration, settings.match_simulations);
    let measured = settings.effort.target.and(state.champion(name));
    measured.map_or_default(|it| score(it, simulations, &Player::Heuristic, &state.pairs(name)))
}

/// Returns the number of the champion's challengers that were rejected in a row.
fn rejections(state: &State, name: &ConfigurationName) -> usize {
    let champion = state.champion(name).and_then(|it| state.model(name, it));
    // A new shape may need many trainings to pass the champion, so its losses are no stall.
    let trained_here = with_origins(state.models(name))
        .filter_map(|(model, origin)| (origin == NetworkOrigin::Continued).then_some(model));
    losses_in_a_row(trained_here.filter(|model| {
        champion.is_none_or(|it| model.number > it.number && model.record.shape == it.record.shape)
    }))
}

pub fn efforts(state: &State) -> Vec<Effort> {
    efforts_of(state, LearningList::of(state).entries())
}

fn efforts_of(state: &State, entries: Vec<ListEntry>) -> Vec<Effort> {
    let weighed = entries.into_iter().map(|entry| weigh(state, entry));
    divide(weighed.collect())
}

/// Returns an effort without a share yet, and the weight that counts for it.
fn weigh(state: &State, mut entry: ListEntry) -> (Effort, f64) {
    grow(&mut entry, state);
    let (rules, name) = (entry.settings.effort, entry.settings.configuration.clone());
    let won = score_for_target(state, &entry.settings);
    let is_known = won.games() >= entry.settings.games_per_match;
    let is_reached = |target: &u32| is_known && won.rate() >= f64::from(*target) / 100.0;
    let reached = rules.target.filter(is_reached).map(|target| {
        let (wins, games) = (won.wins, won.games());
        format!("target of {target} % reached ({wins} of {games} games)")
    });
    let (weight, rejections) = (rules.weight, rejections(state, &name));
    let is_stalled = |limit| rejections >= limit as usize;
    let (state, factor, reason) = match (entry.state, &entry.invalid, reached) {
        (ListState::Removed, ..) => (LearningState::Removed, 0.0, "removed".to_owned()),
        (ListState::Paused, ..) => (LearningState::Paused, 0.0, "paused".to_owned()),
        (_, Some(error), _) => (LearningState::Invalid, 0.0, format!("stopped: {error}")),
        (_, _, Some(reached)) => match rules.at_target {
            AtTarget::Stop => (LearningState::Finished, 0.0, format!("finished: {reached}")),
            AtTarget::Slow => {
                let reason = format!("a quarter of weight {weight}: {reached}");
                (LearningState::Learning, 0.25, reason)
            }
        },
        _ if rules.stall_after.is_some_and(is_stalled) => {
            // The dashboard knows a stall by `stalled, `.
            let reason =
                format!("half of weight {weight}: stalled, {rejections} rejected in a row");
            (LearningState::Learning, 0.5, reason)
        }
        _ => (LearningState::Learning, 1.0, format!("weight {weight}")),
    };
    let effort = Effort {
        name,
        state,
        share: 0.0,
        reason,
        entry,
    };
    (effort, factor * f64::from(weight))
}

/// Divides the time by weight. A configuration below its floor gets the floor, and the others divide the rest.
fn divide(mut weighed: Vec<(Effort, f64)>) -> Vec<Effort> {
    let floor =
        |effort: &Effort| f64::from(effort.entry.settings.effort.floor.unwrap_or(0)) / 100.0;
    let mut open = Vec::from_iter(weighed.iter_mut().filter(|(_, weight)| *weight > 0.0));
    // Those that need their floor most come first, so that one pass is enough.
    open.sort_by(|a, b| (floor(&b.0) / b.1).total_cmp(&(floor(&a.0) / a.1)));
    let (mut time, mut weights) = (1.0, open.iter().map(|(_, weight)| *weight).sum::<f64>());
    for (effort, weight) in open {
        effort.share = time * *weight / weights;
        if effort.share < floor(effort) {
            effort.share = floor(effort);
            effort.reason.push_str("; raised to the floor");
            time -= effort.share;
            weights -= *weight;
        }
    }
    weighed.into_iter().map(|(effort, _)| effort).collect()
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::models::RejectReason;

    use super::*;

    use crate::planner::start::StartOptions;
    use riftmesh_statemachine::script::Script;

    /// Returns the share in percent and the reason of hex8_2p, which learns beside square8_2p.
    fn after(script: &mut Script, line: &str) -> (f64, String) {
        script.line(line).unwrap();
        let start = StartOptions {
            configurations: "hex8_2p,square8_2p".parse().unwrap(),
            ..StartOptions::default()
        };
        let entries = LearningList::of(script.state()).or_start(&start).entries();
        let efforts = efforts_of(script.state(), entries);
        let total: f64 = efforts.iter().map(|effort| effort.share).sum();
        assert!((total - 1.0).abs() < 1e-9, "{total}");
        let is_own = |effort: &Effort| effort.name.as_str() == "hex8_2p";
        let own = efforts.into_iter().find(is_own).unwrap();
        ((own.share * 100.0).round(), own.reason)
    }

    const CHAMPION: &str = "register hex8_2p b1 ; match hex8_2p 01 b1@16:70-24:untrained@16 ; promote hex8_2p b1 over=none";

    #[test]
    fn a_target_slows_or_stops() {
        let script = &mut Script::new();
        after(script, CHAMPION);
        after(script, "set learning.target to 80");
        let (share, _) = after(script, "match hex8_2p 02 b1@16:10-0:heuristic");
        assert_eq!(share, 50.0, "too few games");
        let (share, reason) = after(script, "match hex8_2p 03 b1@16:22-8:heuristic");
        assert_eq!(share, 20.0);
        assert!(reason.contains("80 % reached (32 of 40 games)"), "{reason}");
        assert_eq!(after(script, "set learning.at-target to stop").0, 0.0);
        assert_eq!(after(script, "set learning.hex8_2p.target to off").0, 50.0);
    }

    #[test]
    fn a_stall_halves_the_weight_until_the_next_champion() {
        let script = &mut Script::new();
        after(script, CHAMPION);
        let judge = |n: u8, score: &str| {
            format!(
                "register hex8_2p c{n}:b1 ; match hex8_2p 1{n} c{n}@16:{score}:b1@16 ; promote hex8_2p c{n} over=b1"
            )
        };
        let shares = [1, 2, 3].map(|n| after(script, &judge(n, "20-80")).0);
        assert_eq!(shares, [50.0, 50.0, 33.0]);
        assert_eq!(after(script, "set learning.stall-after to off").0, 50.0);
        assert_eq!(after(script, "set learning.stall-after to 2").0, 33.0);
        assert_eq!(after(script, &judge(4, "80-20")).0, 50.0);
    }

    #[test]
    fn slow_progress_is_no_stall() {
        let script = &mut Script::new();
        after(script, CHAMPION);
        after(script, "set learning.stall-after to 1");
        let close = "register hex8_2p c1:b1 ; match hex8_2p 11 c1@16:207-193:b1@16 ; promote hex8_2p c1 over=b1";
        assert_eq!(after(script, close).0, 50.0);
        let name = "hex8_2p".parse().unwrap();
        let mut models = script.state().models(&name);
        assert!(models.any(|model| model.rejected_for() == Some(RejectReason::FailedTest)));
    }

    #[test]
    fn a_narrow_lead_interrupts_a_row_of_rejections() {
        let script = &mut Script::new();
        after(script, CHAMPION);
        after(script, "set learning.stall-after to 2");
        let shares = [198, 207, 198, 198, 207].map(|wins| {
            let (n, losses) = (script.state().models(&"hex8_2p".parse().unwrap()).count(), 400 - wins);
            let verdict = format!(
                "register hex8_2p c{n}:b1 ; match hex8_2p 1{n} c{n}@16:{wins}-{losses}:b1@16 ; promote hex8_2p c{n} over=b1"
            );
            after(script, &verdict).0
        });
        assert_eq!(shares, [50.0, 50.0, 50.0, 33.0, 50.0]);
    }

    #[test]
    fn the_floor_holds_against_any_weight() {
        let script = &mut Script::new();
        let raised = after(script, "set learning.square8_2p.weight to 1000");
        assert_eq!(raised, (2.0, "weight 1; raised to the floor".to_owned()));
        assert_eq!(after(script, "set learning.floor to off").0, 0.0);
    }
}
