//! `cert renew`: renews a node's certificate ahead of schedule.

use riftmesh_api::answers::Envelope;
use riftmesh_api::certificate::NodeCertificates;

use super::show::print_own;
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::{AskArgs, print_node};
use crate::output::json;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let renewed: Envelope<NodeCertificates> = match ask.client().post("/v1/certificate/renew", &())
    {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    if ask.json {
        json(&renewed)?;
    } else {
        print_own(&renewed.answer);
        print_node(&renewed);
    }
    Ok(Exit::Ok)
}
