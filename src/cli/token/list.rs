//! `token list`: lists the join tokens.

use riftmesh_base::Millis;
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::trust::JoinTokenView;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::Column::{Cut, Whole};
use crate::output::table;

/// Runs `token list`.
pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/tokens",
        |tokens: &Vec<JoinTokenView>| print_tokens(tokens),
        |_| Exit::Ok,
    )
}

fn print_tokens(tokens: &[JoinTokenView]) {
    let now = wall_clock();
    table(
        &[
            Whole("TOKEN"),
            Whole("ROLE"),
            Whole("USES LEFT"),
            Whole("STATE"),
            Whole("EXPIRES"),
            Cut("NODES"),
        ],
        tokens.iter().map(|token| {
            let nodes: Vec<_> = token.nodes.iter().map(ToString::to_string).collect();
            let left = u64::from(token.uses).saturating_sub(nodes.len() as u64);
            vec![
                token.id.to_string(),
                token.role.to_string(),
                format!("{left} of {}", token.uses),
                state(token, left, now).to_owned(),
                relative_time(token.expires, now),
                nodes.join(" "),
            ]
        }),
    );
}

fn state(token: &JoinTokenView, left: u64, now: Millis) -> &'static str {
    if token.revoked {
        "revoked"
    } else if token.expires <= now {
        "expired"
    } else if left == 0 {
        "used up"
    } else {
        "open"
    }
}
