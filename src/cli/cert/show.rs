//! `cert show`: shows a node's own certificate.

use riftmesh_api::certificate::NodeCertificates;
use riftmesh_base::time::wall_clock;

use crate::cli::Exit;
use crate::cli::common::dates::relative_time;
use crate::cli::common::query::{AskArgs, print_of_node};
use crate::output::print_text;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    print_of_node(ask, &ask.client().get("/v1/certificate")?, print_own)
}

pub fn print_own(certificates: &NodeCertificates) {
    let (certificate, now) = (&certificates.node, wall_clock());
    print_text(&format!(
        "{} of cluster {}, certified by authority {}",
        certificate.role,
        certificate.cluster,
        certificate.authority.short()
    ));
    let who = if certificate.holds_authority {
        "by itself: it holds the cluster's authority"
    } else {
        "by the voters"
    };
    print_text(&format!(
        "expires {}, is renewed {} {who}",
        relative_time(certificate.expires, now),
        relative_time(certificate.renews, now),
    ));
    if let Some(end) = certificate.authority_expires {
        print_text(&format!(
            "the authority expires {}",
            relative_time(end, now)
        ));
    }
    if let [_, others @ ..] = certificate.trusted.as_slice()
        && !others.is_empty()
    {
        let names: Vec<_> = others.iter().map(|other| other.short()).collect();
        print_text(&format!(
            "the authority is being replaced: {} is trusted too (`cert rotate-ca --status`)",
            names.join(", ")
        ));
    }
    print_text(&format!("key {}", certificate.key.short()));
    if let Some(end) = certificates.api_expires {
        let verb = if end <= now { "expired" } else { "expires" };
        print_text(&format!(
            "the certificate of --api-cert {verb} {}; riftmesh does not renew it",
            relative_time(end, now)
        ));
    }
    for (reason, count) in &certificate.refused {
        print_text(&format!("rejected since startup: {count} x {reason}"));
    }
}
