//! `quorum`: shows the voters and how many may fail.

use riftmesh_api::answers::QuorumAnswer;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_check};
use crate::output::Column::{Spare, Whole};
use crate::output::status::quorum_line;
use crate::output::{age, print_line, table};

pub const QUORUM_EXAMPLES: &str = "\
Examples:
  riftmesh quorum
  riftmesh quorum --json
Exit codes: 0 all voters are up, 1 one is down, 2 no quorum, 3 no node answered";

pub fn run(args: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_check(args, "/v1/quorum", print_quorum, |quorum: &QuorumAnswer| {
        let missing = quorum.voters.iter().any(|voter| voter.up == Some(false));
        match (quorum.confirmed, missing) {
            (false, _) => Exit::NoQuorum,
            (true, true) => Exit::Failed,
            (true, false) => Exit::Ok,
        }
    })
}

fn print_quorum(quorum: &QuorumAnswer) {
    print_line(&quorum_line(quorum));
    table(
        &[
            Whole("VOTER"),
            Spare("ID", 2),
            Spare("ADDRESS", 1),
            Whole("ROLE"),
            Whole("GOSSIP"),
            Whole("LAG"),
            Whole("LAST ACK"),
        ],
        quorum.voters.iter().map(|voter| {
            vec![
                voter.name.clone(),
                voter.node.to_string(),
                voter.address.clone(),
                if voter.leader { "leader" } else { "follower" }.to_owned(),
                match voter.up {
                    Some(true) => "up",
                    Some(false) => "down",
                    None => "unknown",
                }
                .to_owned(),
                voter
                    .lag
                    .map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
                age(voter.contact_ms),
            ]
        }),
    );
}
