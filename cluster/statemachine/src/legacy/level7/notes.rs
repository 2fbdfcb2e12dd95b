//! The notes on jobs and models at level 7.

use super::elo::signed_elo;
use crate::command::Loss;
use crate::learning::models::{Evidence, RejectReason, sprt};
use crate::legacy::level8;
use crate::note::{JobEvent, ModelReason, Regression};
use crate::queue::order::Ordered;

const PASSED_OVER: &str = "passed over: later networks stand for it";
const WEIGHTS_LOST: &str = "nobody has its weights any more";
const REGRESSED: &str = "beats the champion, but ";

pub(crate) fn job_event(event: &JobEvent) -> String {
    match event {
        JobEvent::Ordered { what, node } => match what {
            Ordered::Submitted => format!("submitted at {node}"),
            Ordered::Cancelled => format!("cancelled at {node}"),
            Ordered::Requeued => format!("requeued at {node}"),
            Ordered::TakenBack => taken_back(&job_event(&JobEvent::Lost(Loss::TakenBack)), node),
        },
        JobEvent::Cancelled => "cancelled".to_owned(),
        JobEvent::Stopped { node, timed_out } => {
            let at = node.as_ref().map_or_default(|node| format!(" at {node}"));
            if *timed_out {
                format!("cancelled{at}; its holder did not answer in time")
            } else {
                format!("cancelled{at} while it ran")
            }
        }
        JobEvent::Lost(reason) | JobEvent::Returned(reason) => format!("lost: {}", loss(*reason)),
        JobEvent::Quarantined { losses, last } => format!(
            "quarantined after {losses} losses, the last one: {}",
            loss(*last)
        ),
        JobEvent::TimedOut => "it took longer than its time limit".to_owned(),
        JobEvent::ReplayDiffered(difference) => level8::replay_error(*difference),
        JobEvent::MembersFailed { .. } => event.to_string(),
        JobEvent::Preempted { by } => format!("gave way to {by}"),
        JobEvent::DependencyEnded { job, phase } => {
            format!("{job}, which it waits for, is {phase}")
        }
    }
}

fn loss(reason: Loss) -> &'static str {
    match reason {
        Loss::Silent => "the session fell silent",
        Loss::Down => "the node is down",
        Loss::Died => "the node's process died",
        Loss::Replaced => "a newer session replaced it",
        Loss::Left => "the node left",
        Loss::TakenBack => "an operator took it back",
        Loss::Drained => "the node was drained",
        Loss::Process
        | Loss::CannotStart
        | Loss::NoSpace
        | Loss::NoDevice
        | Loss::MissingInput
        | Loss::Stalled => "the job's process was lost",
    }
}

/// Appends the node at which a job was taken back to the job's note.
pub(crate) fn taken_back(note: &str, node: &str) -> String {
    format!("{note}, ordered at {node}")
}

/// Parses the node's name out of the note of a cancelled job.
pub(crate) fn cancelled_at(note: &str) -> Option<String> {
    note.strip_prefix("cancelled at ").map(str::to_owned)
}

pub(crate) fn model_reason(reason: &ModelReason) -> String {
    match reason {
        &ModelReason::Tested { wins, losses } if sprt::is_capped(wins, losses) => {
            score(wins, losses) + ", at the cap of 400 games, where 1.60 decides"
        }
        &ModelReason::Tested { wins, losses } => score(wins, losses),
        ModelReason::TestedInPairs { .. } => reason.to_string(),
        ModelReason::Overtaken { by } => format!("overtaken: {} was promoted first", by.short()),
        ModelReason::PassedOver => PASSED_OVER.to_owned(),
        ModelReason::WeightsLost => WEIGHTS_LOST.to_owned(),
        ModelReason::CandidateRegressed(scores) => format!("{REGRESSED}{}", regression(scores)),
        ModelReason::ChampionRegressed(scores) => regression(scores),
        ModelReason::BelowBaseline { opponent, percent } => {
            format!("{REGRESSED}not {opponent} in {percent} % of the games as the champion does")
        }
        ModelReason::Operator(text) => text.clone(),
    }
}

fn score(wins: u32, losses: u32) -> String {
    let games = u64::from(wins) + u64::from(losses);
    if games == 0 {
        return "no games against the present champion yet".to_owned();
    }
    let elo = signed_elo(wins.into(), losses.into());
    let ratio = nats(sprt::log_likelihood_ratio(wins, losses));
    format!("{elo} Elo after {games} games ({wins}-{losses}), SPRT {ratio} of 2.94")
}

/// Formats millionths of a nat with two decimals, rounding towards zero.
fn nats(micro: i64) -> String {
    let hundredths = micro / 10_000;
    let sign = if hundredths < 0 { "-" } else { "" };
    let hundredths = hundredths.unsigned_abs();
    format!("{sign}{}.{:02}", hundredths / 100, hundredths % 100)
}

fn regression(scores: &Regression) -> String {
    let ((won, games), (won_before, games_before)) = (scores.score, scores.earlier_score);
    let (opponent, earlier) = (&scores.opponent, scores.earlier.short());
    format!(
        "does worse against {opponent} than {earlier}: {won} of {games} games, not {won_before} of {games_before}"
    )
}

/// Classifies the sentence of a rejection.
pub(crate) fn reject_reason(text: &str, evidence: &Evidence) -> RejectReason {
    let Evidence { wins, losses, .. } = *evidence;
    let has_played = wins.saturating_add(losses) > 0;
    if text == PASSED_OVER {
        RejectReason::PassedOver
    } else if text == WEIGHTS_LOST {
        RejectReason::WeightsLost
    } else if text.starts_with("overtaken: ") && text.ends_with(" was promoted first") {
        RejectReason::Overtaken
    } else if has_played && text.starts_with(&score(wins, losses)) {
        RejectReason::FailedTest
    } else if text.starts_with(REGRESSED) {
        RejectReason::Regressed
    } else {
        RejectReason::Ordered
    }
}
