//! Tells the founder of a cluster how the other machines join it.

use std::io::{IsTerminal, stdout};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use riftmesh_api::client::ApiClient;
use riftmesh_base::Millis;
use riftmesh_node::runtime::config::JOIN_VARIABLE;
use riftmesh_transport::JoinToken;

use super::create::TokenTerms;
use crate::cli::common::credential::CredentialArgs;
use crate::cli::common::values::{RightsArgs, RoleArg};
use crate::output::print_line;

const LIFE: Duration = Duration::from_secs(3_600);
const WORKERS: u32 = 10;
/// A new cluster takes tokens for voters once it has raised its level.
const FOUNDED_WITHIN: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The command with which the founder was started, and the others will be.
#[derive(Clone, Copy)]
pub enum Invitation {
    /// `node run`.
    Run,
    /// `service install`. It asks for the token, because `sudo` drops variables and shows its arguments to all users.
    Service,
}

impl Invitation {
    fn lines(self, token: &JoinToken) -> String {
        let token = token.to_text();
        match self {
            Self::Run => format!("  {JOIN_VARIABLE}={} riftmesh node run", *token),
            Self::Service => format!(
                "  sudo riftmesh service install    # and paste\n  {}",
                *token
            ),
        }
    }
}

/// Prints the commands for two more voters, each with a token of its own, and for workers.
/// `dir` is the founder's data directory.
pub fn invite(client: &ApiClient, dir: &Path, command: Invitation) -> anyhow::Result<()> {
    print_line(&format!(
        "Copy {} off this machine, and keep it secret.\nBackups leave it out, and a restore needs it.",
        dir.join("cluster.credential").display()
    ));
    // Anything but a terminal may be a log.
    if !stdout().is_terminal() {
        print_line("`riftmesh token create --role voter` prints the command for another voter");
        return Ok(());
    }
    let create = |role, uses| {
        let credential = CredentialArgs {
            credential: Some(dir.to_owned()),
        };
        TokenTerms {
            role,
            uses,
            life: LIFE,
            rights: RightsArgs::default(),
            credential,
        }
        .create(client)
    };
    let began = Instant::now();
    let second = loop {
        match create(RoleArg::Voter, 1) {
            Ok(token) => break token,
            Err(error) => ensure!(began.elapsed() < FOUNDED_WITHIN, error),
        }
        std::thread::park_timeout(ASK_EVERY);
    };
    let seeds: Vec<_> = second.seeds.iter().map(ToString::to_string).collect();
    print_line(&format!(
        "\nThe cluster is founded. Other machines must reach UDP {}.\n\n\
         On a second machine that you trust:\n{}\n\n\
         On a third, to make three voters:\n{}\n\n\
         On up to {WORKERS} workers, for the learning loop:\n{}\n\n\
         The tokens are secret and last for {}. `riftmesh token create` makes more,\n\
         and with --tasks one for workers that run your programs.",
        seeds.join(" or "),
        command.lines(&second),
        command.lines(&create(RoleArg::Voter, 1)?),
        command.lines(&create(RoleArg::Worker, WORKERS)?),
        Millis::from(LIFE),
    ));
    Ok(())
}
