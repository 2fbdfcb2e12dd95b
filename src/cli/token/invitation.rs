//! Tells the founder of a cluster how the other machines join it.

use std::io::{IsTerminal, stdout};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use riftmesh_api::client::ApiClient;
use riftmesh_base::Millis;

use super::create::TokenTerms;
use crate::cli::common::credential::CredentialArgs;
use crate::cli::common::values::RoleArg;
use crate::output::print_line;

const LIFE: Duration = Duration::from_secs(3_600);
const WORKERS: u32 = 10;
/// A new cluster takes tokens for voters once it has raised its level.
const FOUNDED_WITHIN: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Prints `command` with a token for two voters, and with one for workers. `dir` is the founder's data directory.
///
/// # Errors
/// Fails if the cluster is not founded in time.
pub fn invite(client: &ApiClient, dir: &Path, command: &str) -> anyhow::Result<()> {
    print_line(&format!(
        "Copy {} off this machine, and keep it secret.\nBackups leave it out, and a restore needs it.",
        dir.join("cluster.credential").display()
    ));
    // Anything but a terminal may be a log.
    if !stdout().is_terminal() {
        print_line(
            "`riftmesh token create --role voter --uses 2` prints the command for the other voters",
        );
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
            credential,
        }
        .create(client)
    };
    let began = Instant::now();
    let voters = loop {
        match create(RoleArg::Voter, 2) {
            Ok(token) => break token,
            Err(error) => ensure!(began.elapsed() < FOUNDED_WITHIN, error),
        }
        std::thread::park_timeout(ASK_EVERY);
    };
    let seeds: Vec<_> = voters.seeds.iter().map(ToString::to_string).collect();
    print_line(&format!(
        "\nThe cluster is founded. Other machines must reach UDP {}.\n\n\
         On two more machines that you trust, to make three voters:\n  {command} --join {}\n\n\
         On up to {WORKERS} workers:\n  {command} --join {}\n\n\
         Both lines are secret and last for {}. `riftmesh token create` makes more.",
        seeds.join(" or "),
        *voters.to_text(),
        *create(RoleArg::Worker, WORKERS)?.to_text(),
        Millis::from(LIFE),
    ));
    Ok(())
}
