//! The options of `node run` for the HTTPS listener.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{bail, ensure};
use clap::Args;
use riftmesh_httpd::tls::parse_server_name;
use riftmesh_node::runtime::config::ApiConfig;

/// `--api` and its certificate.
#[derive(Debug, Args)]
pub struct ApiArgs {
    /// Also serve the API and the page over HTTPS at this address, such as `0.0.0.0:7443`, to callers with a key from
    /// `riftmesh key create`
    #[arg(long, value_name = "ADDRESS:PORT")]
    api: Option<SocketAddr>,
    /// PEM certificate chain for --api, reloaded when it changes. Default: one from the cluster's authority
    #[arg(long, value_name = "FILE")]
    api_cert: Option<PathBuf>,
    /// PEM private key of --api-cert
    #[arg(long, value_name = "FILE")]
    api_cert_key: Option<PathBuf>,
    /// Names by which clients reach --api, besides this machine's host name and addresses
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_server_name)]
    api_name: Vec<String>,
}

impl ApiArgs {
    /// Checks the combination here rather than in clap, because the options may be split between a file and the
    /// command line.
    pub(super) fn check(self) -> anyhow::Result<Option<ApiConfig>> {
        let names = self.api_name;
        let files = match (self.api_cert, self.api_cert_key) {
            (Some(_), None) | (None, Some(_)) => bail!("give both --api-cert and --api-cert-key"),
            (certificate, key) => certificate.zip(key),
        };
        ensure!(
            files.is_none() || names.is_empty(),
            "--api-name cannot add names to --api-cert; give only one of them"
        );
        ensure!(
            self.api.is_some() || (files.is_none() && names.is_empty()),
            "--api-cert and --api-name need --api ADDRESS:PORT"
        );
        Ok(self.api.map(|address| ApiConfig {
            address,
            files,
            names,
        }))
    }
}
