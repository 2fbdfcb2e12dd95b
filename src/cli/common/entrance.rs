//! Finds out how other machines reach a cluster, for the line with which a colleague logs in.

use std::net::SocketAddr;

use anyhow::ensure;
use riftmesh_api::answers::{CertificateAnswer, QuorumAnswer};
use riftmesh_api::client::{ApiClient, LoginToken, TrustRoots, parse_addresses};
use riftmesh_api::diagnosis::NodeDiagnosis;
use riftmesh_api::keys::ApiKey;

use super::logins::Logins;
use super::query::AskArgs;

/// Returns the command that logs in with `key`. `named` are the addresses, if the user has given them.
pub fn login_line(ask: &AskArgs, named: Option<&str>, key: &ApiKey) -> anyhow::Result<String> {
    let parse = |list: &str| parse_addresses(list).map_err(anyhow::Error::msg);
    let is_https = |list: &[String]| list.iter().all(|it| it.starts_with("https://"));
    let (client, asked) = (ask.client(), parse(&ask.addr.join(","))?);
    let saved = Logins::saved().ok().and_then(|it| it.covering(&asked));
    let given = ask.access.login(Vec::new()).authority;
    let mut pem = given.or_else(|| saved?.authority.clone());
    let mut addresses = named.map(parse).transpose()?;
    let certificate = || client.get::<CertificateAnswer>("/v1/certificate");
    if is_https(&asked) {
        addresses.get_or_insert(asked);
    } else if certificate()?.answer.api_expires.is_some() {
        let why = "--api must give the names in the voters' --api-cert";
        ensure!(addresses.is_some(), why);
    } else {
        pem = Some(client.get("/v1/authority/certificates")?.answer);
    }
    let addresses = addresses.map_or_else(|| listeners(&client), Ok)?;
    let why = "each address of --api begins with https://";
    ensure!(is_https(&addresses), why);
    let authority = pem.map(|pem| TrustRoots::from_pem(&pem, "the authority"));
    let authority = authority.transpose().map_err(anyhow::Error::msg)?;
    let token = LoginToken {
        addresses,
        key: key.clone(),
        authority,
    };
    Ok(format!("riftmesh login {}", token.to_text()))
}

/// Returns the `--api` addresses of the voters that answer.
fn listeners(client: &ApiClient) -> anyhow::Result<Vec<String>> {
    let voters = client.get::<QuorumAnswer>("/v1/quorum")?.answer.voters;
    let running = voters.iter().filter(|voter| voter.up != Some(false));
    let found = Vec::from_iter(running.filter_map(|voter| {
        let path = format!("/v1/nodes/{}/diagnosis", voter.node);
        let options = client.get::<NodeDiagnosis>(&path).ok()?.answer.options;
        let mut api: SocketAddr = options["api"].as_str()?.parse().ok()?;
        if api.ip().is_unspecified() {
            api.set_ip(voter.address.parse::<SocketAddr>().ok()?.ip());
        }
        let name = options["api_names"][0].as_str();
        Some(match name.filter(|name| !name.contains([':', '*'])) {
            Some(name) => format!("https://{name}:{}", api.port()),
            None => format!("https://{api}"),
        })
    }));
    ensure!(!found.is_empty(), "no voter runs with --api");
    Ok(found)
}
