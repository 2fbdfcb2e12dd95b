//! Status lines shared by `status`, `leader`, `quorum` and the live view of `up`.

use riftmesh_api::answers::{
    LeaderAnswer, LearningAnswer, LearningState, ProgressAnswer, QuorumAnswer,
};

use super::Column::{Cut, Whole, Wide};
use super::{Colour, age, or_dash, paint, table_within};

/// Formats a line such as `leader v2 (term 12, quorum ack 41 ms ago, confirmed)`.
pub fn leader_line(leader: &LeaderAnswer) -> String {
    match (&leader.name, leader.confirmed) {
        (Some(name), true) => format!(
            "leader {} (term {}, quorum ack {}, {})",
            paint(Colour::Bold, name),
            leader.term,
            age(leader.quorum_ack_ms),
            paint(Colour::Green, "confirmed")
        ),
        (Some(name), false) => format!(
            "leader {} ({name} is believed to lead term {}, quorum not confirmed)",
            paint(Colour::Red, "unknown"),
            leader.term
        ),
        (None, _) => format!(
            "leader {} (term {})",
            paint(Colour::Red, "unknown"),
            leader.term
        ),
    }
}

pub fn quorum_line(quorum: &QuorumAnswer) -> String {
    let state = if quorum.confirmed {
        paint(Colour::Green, "confirmed")
    } else {
        paint(Colour::Red, "not confirmed")
    };
    if quorum.voters.is_empty() {
        return format!("quorum {state}: this node knows no voters yet");
    }
    let tolerance = quorum
        .failure_tolerance
        .map_or_else(String::new, |n| format!(", {n} may fail"));
    format!(
        "quorum {state}: {} of {} voters needed{tolerance}",
        quorum.needed,
        quorum.voters.len()
    )
}

/// Formats a table with a row for each configuration, as [`table_within`] does.
pub fn progress_table(progress: &[ProgressAnswer], room: Option<usize>) -> Vec<String> {
    if progress.is_empty() {
        return Vec::new();
    }
    let header = [
        Whole("CONFIGURATION"),
        Whole("SHARE"),
        Whole("GAMES"),
        Wide("ROWS"),
        Whole("CHAMPION"),
        Wide("MODEL"),
        Whole("ELO"),
        Wide("VERDICTS"),
        Wide("PROMOTIONS"),
        Cut("DOING"),
        Cut("REASON"),
    ];
    let rows = progress.iter().map(|one| progress_row(one, room.is_some()));
    table_within(&header, rows, room)
}

fn progress_row(progress: &ProgressAnswer, is_brief: bool) -> Vec<String> {
    let (champion, learning) = (progress.champion.as_ref(), progress.learning.as_ref());
    let elo = champion.and_then(|champion| champion.rating_milli_elo);
    let promoted = progress.verdicts.iter().filter(|verdict| verdict.promoted);
    let doing = match learning.map(|learning| learning.state) {
        _ if !progress.running.is_empty() => &progress.phase,
        None | Some(LearningState::Learning) => &progress.phase,
        Some(LearningState::Paused) => "paused",
        Some(LearningState::Finished) => "finished",
        Some(LearningState::Invalid) => "invalid",
        Some(LearningState::Removed) => "removed",
    };
    vec![
        progress.configuration.to_string(),
        or_dash(learning.map(|learning| percent(learning.share))),
        progress.games.to_string(),
        progress.rows.to_string(),
        or_dash(champion.map(|champion| format!("#{}", champion.number))),
        or_dash(champion.map(|champion| champion.model.short())),
        or_dash(elo.map(|elo| format!("{:+}", whole_elo(elo)))),
        progress.verdicts.len().to_string(),
        promoted.count().to_string(),
        doing.to_owned(),
        or_dash(learning.map(|learning| match is_brief {
            true => brief_reason(learning),
            false => &learning.reason,
        })),
    ]
}

/// Leaves out a beginning such as `half of weight 1: `, so that a narrow column shows the cause.
fn brief_reason(learning: &LearningAnswer) -> &str {
    let parts = learning
        .reason
        .split_once(&format!("weight {}: ", learning.weight));
    parts.map_or(&learning.reason, |(_, cause)| cause)
}

/// Formats a share from 0 to 1 as one word, such as `25%`.
pub fn percent(share: f64) -> String {
    format!("{:.0}%", 100.0 * share)
}

/// Rounds as `ratings` and the dashboard do.
fn whole_elo(milli_elo: i64) -> i64 {
    (milli_elo as f64 / 1e3).round() as i64
}

/// Formats a champion's rating, such as `+120 Elo over the first`.
pub fn rating(milli_elo: Option<i64>) -> String {
    milli_elo.map_or_else(
        || "unrated".to_owned(),
        |rating| format!("{:+} Elo over the first", whole_elo(rating)),
    )
}
