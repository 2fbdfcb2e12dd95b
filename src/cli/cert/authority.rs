//! `cert authority`: prints the public certificate of the cluster's authority.

use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{json, print_line};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    match ask.client().get::<String>("/v1/authority/certificates") {
        Ok(envelope) if ask.json => json(&envelope)?,
        Ok(envelope) => envelope.answer.lines().for_each(print_line),
        Err(error) => return Ok(report_failure(&error)),
    }
    Ok(Exit::Ok)
}
