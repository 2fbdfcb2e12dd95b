//! `token list`: lists the join tokens.

use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, Role};
use riftmesh_statemachine::trust::JoinTokenView;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{Table, joined};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/tokens", |tokens: &Vec<JoinTokenView>| {
        print_tokens(tokens)
    })
}

fn print_tokens(tokens: &[JoinTokenView]) {
    let now = wall_clock();
    Table::of(tokens)
        .whole("TOKEN", |it| it.id)
        .whole("ROLE", |it| it.role)
        .whole("USES LEFT", |it| {
            format!("{} of {}", uses_left(it), it.uses)
        })
        .whole("STATE", |it| state(it, now))
        .whole("EXPIRES", |it| relative_time(it.expires, now))
        .cut("RIGHTS", rights)
        .cut("NODES", |it| joined(&it.nodes, " "))
        .print();
}

fn uses_left(token: &JoinTokenView) -> u64 {
    u64::from(token.uses).saturating_sub(token.nodes.len() as u64)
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

fn state(token: &JoinTokenView, now: Millis) -> &'static str {
    if token.revoked {
        "revoked"
    } else if token.expires <= now {
        "expired"
    } else if uses_left(token) == 0 {
        "used up"
    } else {
        "open"
    }
}
