//! Status lines shared by `status`, `leader`, `quorum` and the live view of `up`.

use riftmesh_api::answers::{LeaderAnswer, QuorumAnswer};

use super::{Colour, age, paint};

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

/// Formats a rating, such as `+120 Elo`.
pub fn rating(milli_elo: Option<i64>) -> String {
    milli_elo.map_or_else(
        || "unrated".to_owned(),
        |rating| format!("{:+} Elo", rating / 1_000),
    )
}
