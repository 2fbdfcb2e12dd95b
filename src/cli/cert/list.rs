//! `cert list`: lists issued certificates and revoked nodes.

use riftmesh_api::answers::CertificatesAnswer;
use riftmesh_base::time::wall_clock;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::Column::{Cut, Spare, Whole};
use crate::output::{print_line, table};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/certificates", print_known)
}

fn print_known(known: &CertificatesAnswer) {
    let now = wall_clock();
    table(
        &[
            Whole("NODE"),
            Whole("ROLE"),
            Spare("TOKEN", 2),
            Spare("ISSUED", 1),
            Whole("EXPIRES"),
        ],
        known.certificates.iter().map(|certificate| {
            vec![
                certificate.node.to_string(),
                certificate.role.to_string(),
                certificate.token.to_string(),
                relative_time(certificate.issued, now),
                relative_time(certificate.expires, now),
            ]
        }),
    );
    if known.revoked.is_empty() {
        return;
    }
    print_line("");
    table(
        &[Whole("TRUSTED NO MORE"), Whole("SINCE"), Cut("REASON")],
        known.revoked.iter().map(|revoked| {
            vec![
                revoked.node.to_string(),
                relative_time(revoked.at, now),
                revoked.reason.clone(),
            ]
        }),
    );
}
