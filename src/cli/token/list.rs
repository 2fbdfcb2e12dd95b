//! `token list`: lists the join tokens.

use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, Role};
use riftmesh_statemachine::trust::JoinTokenView;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::Column::{Cut, Whole};
use crate::output::table;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/tokens", |tokens: &Vec<JoinTokenView>| {
        print_tokens(tokens)
    })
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
            Cut("RIGHTS"),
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
                rights(token),
                nodes.join(" "),
            ]
        }),
    );
}

fn rights(token: &JoinTokenView) -> String {
    let tasks = token.rights.tasks.iter().map(String::as_str);
    let named = Vec::from_iter(tasks.chain(token.rights.store.then_some("(store)")));
    match token.role {
        Role::Voter => "(all)".to_owned(),
        Role::Worker if named.is_empty() => "-".to_owned(),
        Role::Worker => named.join(","),
    }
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
