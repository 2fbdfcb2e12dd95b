//! `cert list`: lists issued certificates and revoked nodes.

use riftmesh_api::answers::CertificatesAnswer;
use riftmesh_base::time::wall_clock;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{Table, print_line};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/certificates", print_known)
}

fn print_known(known: &CertificatesAnswer) {
    let now = wall_clock();
    Table::of(&known.certificates)
        .whole("NODE", |it| it.node)
        .whole("ROLE", |it| it.role)
        .spare("TOKEN", 2, |it| it.token)
        .spare("ISSUED", 1, |it| relative_time(it.issued, now))
        .whole("EXPIRES", |it| relative_time(it.expires, now))
        .print();
    if known.revoked.is_empty() {
        return;
    }
    print_line("");
    Table::of(&known.revoked)
        .whole("TRUSTED NO MORE", |it| it.node)
        .whole("SINCE", |it| relative_time(it.at, now))
        .cut("REASON", |it| &it.reason)
        .print();
}
