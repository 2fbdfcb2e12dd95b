//! `token create`: creates a join token.

use std::io::{IsTerminal, stderr, stdout};
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use riftmesh_api::answers::{CertificateAnswer, MemberAnswer, QuorumAnswer};
use riftmesh_api::client::ApiClient;
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{HostAddress, JoinTokenId, Millis, Role};
use riftmesh_node::runtime::config::JOIN_VARIABLE;
use riftmesh_statemachine::trust::NewToken;
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_transport::{JoinToken, TokenSecret};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::credential::CredentialArgs;
use crate::cli::common::order::order_client;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::{RightsArgs, RoleArg};
use crate::output::{count, eprint_line, json, prepare_for_secret, print_line};

/// Nine voters with four addresses each.
const SEEDS_MAX: usize = 36;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh token create                      for one worker, within the hour
  riftmesh token create --uses 8 --expires 24h --json
  riftmesh token create --tasks resize,python --store
  sudo riftmesh token create --role voter    needs the cluster's credential
It prints the token, and on stderr the command for the machine that is to join.
Without --tasks and --store, a worker works only for the learning loop.")]
pub struct CreateTokenArgs {
    #[command(flatten)]
    terms: TokenTerms,
    /// Addresses for the token to carry, such as a host name of all voters. Default: those that the voters advertise
    #[arg(long, value_delimiter = ',')]
    seeds: Vec<HostAddress>,
    /// Carry no addresses; a node that joins with the token then needs --seeds
    #[arg(long, conflicts_with = "seeds")]
    no_seeds: bool,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Args)]
pub(super) struct TokenTerms {
    /// Role of the nodes that join with the token. A voter is handed the cluster's credential
    #[arg(long, value_enum, default_value_t = RoleArg::Worker)]
    pub role: RoleArg,
    /// Number of nodes that may join with the token
    #[arg(long, default_value_t = 1)]
    pub uses: u32,
    /// Time until the token expires, such as 30m or 24h
    #[arg(long = "expires", value_parser = parse_duration, default_value = "1h")]
    pub life: Duration,
    #[command(flatten)]
    pub rights: RightsArgs,
    #[command(flatten)]
    pub credential: CredentialArgs,
}

#[derive(Debug, Serialize)]
struct Created<'a> {
    id: JoinTokenId,
    token: &'a str,
    role: Role,
    uses: u32,
    expires: Millis,
    rights: &'a NodeRights,
    seeds: &'a [String],
    command: String,
}

impl TokenTerms {
    /// Creates a token. Its secret is made here, and the cluster receives only the hash.
    pub fn create(&self, client: &ApiClient) -> anyhow::Result<JoinToken> {
        let known = client.get::<CertificateAnswer>("/v1/certificate")?.answer;
        ensure!(
            known.role == Role::Voter,
            "the node that answers is a worker; a voter makes tokens (--addr names another node)"
        );
        let (id, at, uses) = (JoinTokenId(rand::random()), wall_clock(), self.uses);
        let (role, secret) = match self.role {
            RoleArg::Worker => (Role::Worker, TokenSecret::generate()),
            RoleArg::Voter => (
                Role::Voter,
                self.credential.read(known.authority)?.voter_secret(id),
            ),
        };
        let (seeds, expires) = (voter_addresses(client)?, at + Millis::from(self.life));
        let order = Order::CreateToken(NewToken {
            id,
            secret: secret.hash(),
            role,
            uses,
            expires,
            at,
            rights: self.rights.rights(),
        });
        client.new_order(&order)?;
        Ok(JoinToken {
            cluster: known.cluster,
            id,
            secret,
            role,
            expires,
            uses,
            authority: known.authority,
            seeds,
        })
    }
}

fn voter_addresses(client: &ApiClient) -> anyhow::Result<Vec<HostAddress>> {
    let voters = client.get::<QuorumAnswer>("/v1/quorum")?.answer.voters;
    let members = client.get::<Vec<MemberAnswer>>("/v1/members")?.answer;
    let mut addresses = Vec::new();
    for voter in &voters {
        let further = members
            .iter()
            .filter(|it| it.node == voter.node)
            .flat_map(|it| &it.advertised);
        for address in [&voter.address].into_iter().chain(further) {
            addresses.push(address.parse()?);
        }
    }
    Ok(addresses)
}

pub fn run(args: &CreateTokenArgs) -> anyhow::Result<Exit> {
    prepare_for_secret()?;
    ensure!(
        args.seeds.len() <= SEEDS_MAX,
        "--seeds: a token carries at most {SEEDS_MAX}"
    );
    let rights = args.terms.rights.rights();
    ensure!(
        args.terms.role == RoleArg::Worker || rights == NodeRights::default(),
        "--tasks and --store are for workers; a voter holds the credential, and may do all"
    );
    let mut token = args.terms.create(&order_client(&args.ask))?;
    if !args.seeds.is_empty() {
        token.seeds.clone_from(&args.seeds);
    }
    let seeds: Vec<_> = token.seeds.iter().map(ToString::to_string).collect();
    let mut options = String::new();
    if args.no_seeds {
        token.seeds.clear();
        options = format!(" --seeds {}", seeds.join(","));
    }
    let command = |token: &str| format!("{JOIN_VARIABLE}={token} riftmesh node run{options}");
    let (text, id, role, uses) = (token.to_text(), token.id, token.role, token.uses);
    if args.ask.json {
        json(&Created {
            id,
            token: &text,
            role,
            uses,
            expires: token.expires,
            rights: &rights,
            seeds: &seeds,
            command: command(&text),
        })?;
        return Ok(Exit::Ok);
    }
    print_line(&text);
    // Anything but a terminal may be a log.
    let is_private = stdout().is_terminal() && stderr().is_terminal();
    let may = match role {
        Role::Voter => "a voter is handed the cluster's credential".to_owned(),
        Role::Worker => format!("a worker with it may {rights}"),
    };
    eprint_line(&format!(
        "token {id} admits {}, for {}; keep it secret\n\
         {may}\n\
         on a machine that reaches {} by UDP, run:\n  {}\n\
         or, for a service, paste it into `sudo riftmesh service install{options}`",
        count(uses as usize, &role.to_string()),
        Millis::from(args.terms.life),
        seeds.join(", "),
        command(if is_private { &text } else { "TOKEN" }),
    ));
    Ok(Exit::Ok)
}
