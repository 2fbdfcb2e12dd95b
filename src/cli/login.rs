//! `login` and `logout`: keep the way into each cluster, so that other commands need no options.

use anyhow::{Context, ensure};
use clap::Args;
use riftmesh_api::answers::LeaderAnswer;
use riftmesh_api::client::{ApiClient, LOGIN_PREFIX, LoginToken, parse_addresses};
use riftmesh_node::runtime::config::name::parse_cluster_name;
use riftmesh_userio::text::read_ascii;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::access::AccessArgs;
use crate::cli::common::logins::{LOCAL, Login, Logins};
use crate::cli::common::query::cluster_name;
use crate::cli::common::secret::ask_secret;
use crate::output::{Table, eprint_line, json, print_line};

const LINE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh login riftmesh-login-Uk1s...              the line from `key create`
  riftmesh login -                                   asks for that line
  riftmesh login https://node-a:7443 --ca lab.pem    asks for the key
  riftmesh login                                     list the logins
  riftmesh login @lab                                ask that cluster from now
  riftmesh login @local                              ask this machine again
  riftmesh status --addr @lab                        ask it once
`riftmesh key create` makes a key and its line. On a voter's machine, `riftmesh
cert authority` prints the file for --ca.
Exit codes: 0 done, 1 refused, 3 no node answered")]
pub struct LoginArgs {
    /// A login token, `-` to read one, the --api addresses of a cluster's voters, or @NAME of a saved login
    cluster: Option<String>,
    /// Name of the login. Default: the cluster's own, which is its setting `cluster.name`
    #[arg(long, value_parser = parse_cluster_name, requires = "cluster")]
    name: Option<String>,
    /// Print the logins as JSON, without their keys
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: AccessArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh logout lab
The key stays valid until `riftmesh key revoke`.")]
pub struct LogoutArgs {
    /// Name of the login. Default: the current one
    name: Option<String>,
}

#[derive(Serialize)]
struct Listed<'a> {
    name: &'a str,
    current: bool,
    addresses: &'a [String],
}

pub fn run(args: &LoginArgs) -> anyhow::Result<Exit> {
    let mut logins = Logins::saved()?.clone();
    let Some(cluster) = &args.cluster else {
        return list(&logins, args.json);
    };
    logins.current = match cluster.strip_prefix('@') {
        Some(LOCAL) => None,
        Some(name) => logins.named(name).map(|_| Some(name.to_owned()))?,
        None => {
            let mut login = new_login(cluster, &args.access)?;
            // A key that is typed at the prompt stays out of the shell's history.
            if login.key.is_none() && login.addresses.iter().any(|it| it.starts_with("https://")) {
                login.key = ask_secret("API key: ")?;
            }
            let client = login.apply(ApiClient::new(&login.addresses))?;
            client.get::<LeaderAnswer>("/v1/leader")?;
            let name = args.name.clone().or_else(|| cluster_name(&client));
            let name = name.context("the cluster has no name; give --name")?;
            add(&mut logins, &name, login)?;
            Some(name)
        }
    };
    let path = logins.save()?;
    let asked = logins.current.as_deref().unwrap_or("this machine");
    let file = path.display();
    eprint_line(&format!("commands now ask {asked}; saved in {file}"));
    if std::env::var_os("RIFTMESH_ADDR").is_some_and(|value| !value.is_empty()) {
        eprint_line("RIFTMESH_ADDR is set, and goes first");
    }
    if args.json {
        return list(&logins, true);
    }
    Ok(Exit::Ok)
}

/// Returns the login that addresses and options give, or a token. `--ca` goes before the token's authority.
fn new_login(typed: &str, access: &AccessArgs) -> anyhow::Result<Login> {
    let line = match typed {
        "-" => ask_secret("Login token: ")?
            .map_or_else(|| read_ascii("-".as_ref(), LINE_BYTES_MAX), Ok)?,
        token if token.contains(LOGIN_PREFIX) => token.to_owned(),
        addresses => {
            return Ok(access.login(parse_addresses(addresses).map_err(anyhow::Error::msg)?));
        }
    };
    let token = line.trim().trim_prefix("riftmesh login");
    let token: LoginToken = token.parse().map_err(anyhow::Error::msg)?;
    let mut login = access.login(token.addresses);
    login.key = Some(token.key.to_text());
    login.authority = login
        .authority
        .or(token.authority.map(|roots| roots.to_pem()));
    Ok(login)
}

/// Keeps the addresses of all logins apart, because they choose the key.
fn add(logins: &mut Logins, name: &str, login: Login) -> anyhow::Result<()> {
    ensure!(
        name != LOCAL,
        "`{LOCAL}` stands for this machine; give another --name"
    );
    for (other, saved) in &logins.clusters {
        let mut addresses = saved.addresses.iter();
        let overlaps = addresses.any(|it| login.addresses.contains(it));
        ensure!(
            !overlaps || other == name,
            "the login `{other}` has this address; give --name {other} to replace it"
        );
        ensure!(
            overlaps || other != name,
            "the login `{name}` has other addresses; give another --name, or `riftmesh logout {name}` first"
        );
    }
    logins.clusters.insert(name.to_owned(), login);
    Ok(())
}

fn list(logins: &Logins, as_json: bool) -> anyhow::Result<Exit> {
    let rows = logins.clusters.iter().map(|(name, login)| Listed {
        name,
        current: logins.current.as_ref() == Some(name),
        addresses: &login.addresses,
    });
    if as_json {
        json(&Vec::from_iter(rows))?;
    } else if logins.clusters.is_empty() {
        print_line("no login yet; `riftmesh help login` shows how to make one");
    } else {
        Table::of(&Vec::from_iter(rows))
            .whole("NAME", |it| it.name)
            .whole("CURRENT", |it| if it.current { "yes" } else { "-" })
            .whole("ADDRESSES", |it| it.addresses.join(","))
            .print();
    }
    Ok(Exit::Ok)
}

pub fn logout(args: &LogoutArgs) -> anyhow::Result<Exit> {
    let mut logins = Logins::saved()?.clone();
    let name = args.name.clone().or_else(|| logins.current.clone());
    let name = name.context("no login is current; name one that `riftmesh login` lists")?;
    let name = name.trim_start_matches('@');
    logins.named(name)?;
    logins.clusters.remove(name);
    logins.current.take_if(|current| current == name);
    logins.save()?;
    eprint_line(&format!(
        "forgot {name}; its key stays valid until `riftmesh key revoke`"
    ));
    Ok(Exit::Ok)
}
