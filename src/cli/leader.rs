//! `leader`: shows the current leader.

use riftmesh_api::answers::LeaderAnswer;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_check};
use crate::output::print_text;
use crate::output::status::leader_line;

pub const LEADER_EXAMPLES: &str = "\
Examples:
  riftmesh leader
  riftmesh leader --json
Exit codes: 0 a quorum confirms it, 2 it is not known or not confirmed, 3 no node answered";

pub fn run(args: &AskArgs) -> anyhow::Result<Exit> {
    let print = |leader: &LeaderAnswer| print_text(&leader_line(leader));
    let exit = |leader: &LeaderAnswer| {
        if leader.confirmed {
            Exit::Ok
        } else {
            Exit::NoQuorum
        }
    };
    ask_and_check(args, "/v1/leader", print, exit)
}
