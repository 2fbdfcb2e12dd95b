//! `token`: manages join tokens.

use std::io::{IsTerminal, stderr, stdout};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::{Args, Subcommand};
use riftmesh_api::answers::{CertificateAnswer, MemberAnswer, QuorumAnswer};
use riftmesh_api::client::ApiClient;
use riftmesh_api::orders::Order;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{HostAddress, JoinTokenId, Millis, Role};
use riftmesh_node::runtime::config::JOIN_VARIABLE;
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_statemachine::trust::{JoinTokenView, NewToken};
use riftmesh_transport::{JoinToken, TokenSecret};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, order_client};
use crate::cli::common::query::{AskArgs, ask_and_list};
use crate::cli::common::secret::CredentialArgs;
use crate::cli::common::values::{RightsArgs, RoleArg};
use crate::output::{
    Table, count, eprint_line, joined, json, prepare_for_secret, print_line, relative_time,
};

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token. It is printed only once, and anyone who has it can join. Run this on a voter's machine
    Create(CreateTokenArgs),
    /// List join tokens, including recently expired ones; secrets are never shown
    #[command(after_help = "\
Example:
  riftmesh token list --json
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
    /// Revoke a join token; nodes that already joined with it stay
    #[command(after_help = "\
Example:
  riftmesh token revoke ID                             as `token list` shows it
Exit codes: 0 revoked, 1 refused: no such token, or not on a voter's machine, 3 no node answered, 4 outcome unknown")]
    Revoke {
        /// Token id, as shown by `token list`
        id: JoinTokenId,
        #[command(flatten)]
        ask: OrderArgs,
    },
}

pub fn run(command: TokenCommand) -> anyhow::Result<Exit> {
    match command {
        TokenCommand::Create(args) => create(&args),
        TokenCommand::List(ask) => ask_and_list(&ask, "/v1/tokens", print_tokens),
        TokenCommand::Revoke { id, ask } => {
            let done = format!("token {id} is revoked");
            order(&ask, Order::RevokeToken(id), |_| done)
        }
    }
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
struct TokenTerms {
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
        let role = Role::from(self.role);
        let secret = match role {
            Role::Worker => TokenSecret::generate(),
            Role::Voter => self.credential.read(known.authority)?.voter_secret(id),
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
        let listed = members.iter().filter(|it| it.node == voter.node);
        let further = listed.flat_map(|it| &it.advertised);
        for address in [&voter.address].into_iter().chain(further) {
            addresses.push(address.parse()?);
        }
    }
    Ok(addresses)
}

fn create(args: &CreateTokenArgs) -> anyhow::Result<Exit> {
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

/// Prints the commands for two more voters, each with a token of its own, and for workers.
/// `dir` is the founder's data directory.
pub fn invite(client: &ApiClient, dir: &Path, command: Invitation) -> anyhow::Result<()> {
    print_line(&format!(
        "Copy {} off this machine, and keep it secret.\nBackups leave it out, and a restore needs it.",
        dir.join("cluster.credential").display()
    ));
    // Anything but a terminal may be a log.
    if !stdout().is_terminal() {
        print_line(&format!(
            "This prints the command for another voter:\n  riftmesh token create --role voter --credential {}",
            shlex::try_quote(&dir.to_string_lossy())?
        ));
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
    let lines = |token: &JoinToken| {
        let token = &*token.to_text();
        match command {
            Invitation::Run => format!("  {JOIN_VARIABLE}={token} riftmesh node run"),
            Invitation::Service => {
                format!("  sudo riftmesh service install    # and paste\n  {token}")
            }
        }
    };
    let began = Instant::now();
    let second = loop {
        match create(RoleArg::Voter, 1) {
            Ok(token) => break token,
            Err(error) => ensure!(began.elapsed() < FOUNDED_WITHIN, error),
        }
        std::thread::park_timeout(ASK_EVERY);
    };

    print_line(&format!(
        "\nThe cluster is founded. Other machines must reach UDP {}.\n\n\
         On a second machine that you trust:\n{}\n\n\
         On a third, to make three voters:\n{}\n\n\
         On up to {WORKERS} workers, for the learning loop:\n{}\n\n\
         The tokens are secret and last for {}. `riftmesh token create` makes more,\n\
         and with --tasks one for workers that run your programs.",
        joined(&second.seeds, " or "),
        lines(&second),
        lines(&create(RoleArg::Voter, 1)?),
        lines(&create(RoleArg::Worker, WORKERS)?),
        Millis::from(LIFE),
    ));
    Ok(())
}
