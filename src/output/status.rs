//! Status lines shared by `status`, `leader`, `quorum` and the live view of `up`.

use riftmesh_api::answers::{
    LeaderAnswer, LearningAnswer, LearningState, ProgressAnswer, QuorumAnswer,
};

use super::{Colour, age, or_dash, paint};
use crate::output::Table;

/// Formats a line such as `leader v2 (term 12, quorum ack 41 ms ago, confirmed)`.
pub fn leader_line(leader: &LeaderAnswer) -> String {
    let (term, unknown) = (leader.term, paint(Colour::Red, "unknown"));
    match (&leader.name, leader.confirmed) {
        (Some(name), true) => format!(
            "leader {} (term {term}, quorum ack {}, {})",
            paint(Colour::Bold, name),
            age(leader.quorum_ack_ms),
            paint(Colour::Green, "confirmed")
        ),
        (Some(name), false) => format!(
            "leader {unknown} ({name} is believed to lead term {term}, quorum not confirmed)"
        ),
        (None, _) => format!("leader {unknown} (term {term})"),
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
    let may_fail = |voters| format!(", {voters} may fail");
    let tolerance = quorum.failure_tolerance.map_or_default(may_fail);
    let (needed, all) = (quorum.needed, quorum.voters.len());
    format!("quorum {state}: {needed} of {all} voters needed{tolerance}")
}

/// Formats a table with a row for each configuration, for a terminal that is `room` characters wide, or whole.
pub fn progress_table(progress: &[ProgressAnswer], room: Option<usize>) -> Vec<String> {
    if progress.is_empty() {
        return Vec::new();
    }
    let elo = |it: &ProgressAnswer| Some(whole_elo(it.champion.as_ref()?.rating_milli_elo?));
    let model = |it: &ProgressAnswer| Some(it.champion.as_ref()?.model.short());
    let share = |it: &ProgressAnswer| Some(percent(it.learning.as_ref()?.share));
    let promotions = |it: &ProgressAnswer| it.verdicts.iter().filter(|it| it.promoted).count();
    Table::of(progress)
        .whole("CONFIGURATION", |it| &it.configuration)
        .whole("SHARE", |it| or_dash(share(it)))
        .whole("GAMES", |it| it.games)
        .wide("ROWS", |it| it.rows)
        .whole("CHAMPION", champion_number)
        .wide("MODEL", |it| or_dash(model(it)))
        .whole("ELO", |it| or_dash(elo(it).map(|elo| format!("{elo:+}"))))
        .wide("VERDICTS", |it| it.verdicts.len())
        .wide("PROMOTIONS", promotions)
        .cut("DOING", doing)
        .cut("REASON", |it| or_dash(reason(it, room.is_some())))
        .lines_within(room)
}

pub fn champion_number(progress: &ProgressAnswer) -> String {
    let champion = progress.champion.as_ref();
    or_dash(champion.map(|champion| format!("#{}", champion.number)))
}

fn doing(progress: &ProgressAnswer) -> &str {
    match progress.learning.as_ref().map(|learning| learning.state) {
        _ if !progress.running.is_empty() => &progress.phase,
        None | Some(LearningState::Learning) => &progress.phase,
        Some(LearningState::Paused) => "paused",
        Some(LearningState::Finished) => "finished",
        Some(LearningState::Invalid) => "invalid",
        Some(LearningState::Removed) => "removed",
    }
}

/// A brief reason lacks a beginning such as `half of weight 1: `, so that a narrow column shows the cause.
fn reason(progress: &ProgressAnswer, is_brief: bool) -> Option<&str> {
    let LearningAnswer { reason, weight, .. } = progress.learning.as_ref()?;
    match reason.split_once(&format!("weight {weight}: ")) {
        Some((_, cause)) if is_brief => Some(cause),
        _ => Some(reason),
    }
}

/// Formats a share from 0 to 1 as one word, such as `25%`.
pub fn percent(share: f64) -> String {
    format!("{:.0}%", 100.0 * share)
}

/// Rounds as `ratings` and the dashboard do.
pub fn whole_elo(milli_elo: i64) -> i64 {
    (milli_elo as f64 / 1e3).round() as i64
}
