//! The `revoke` fault: revokes a worker's certificate, waits until it is rejected, and replaces it with a new node.

use std::time::Duration;

use serde_json::json;

use super::FaultOutcome;
use crate::cluster::Cluster;
use crate::phase::RunPhase;
use crate::workload::Process;

/// The longest wait for the rejection. Workers fetch revocations every 15 s, and the machine may be busy.
const REJECTION_MAX: Duration = Duration::from_secs(45);

/// Revokes the certificate of node `id`. Returns true if a voter acknowledged the order.
pub fn revoke(admin: &Process<'_>, id: &str) -> bool {
    admin.send_order(
        &json!({"revoke-certificate": {"node": id, "reason": "a fault of the harness"}}),
    )
}

/// Waits until voters reject the queries of worker `number`, then replaces it with a new node.
pub fn readmit(
    cluster: &Cluster,
    admin: &Process<'_>,
    number: usize,
) -> anyhow::Result<FaultOutcome> {
    let plan = &cluster.nodes()[number];
    // A worker can confirm the leader only by forwarding the query to a voter. Require ten consecutive failures, so
    // that brief overload is not mistaken for rejection.
    let mut refused = 0;
    let turned_away = RunPhase::default().wait_until(REJECTION_MAX, || {
        refused = if admin.confirms_a_leader(plan) {
            0
        } else {
            refused + 1
        };
        refused >= 10
    });
    cluster.end(number)?;
    cluster.wipe(number)?;
    cluster.start(number)?;
    Ok(if turned_away {
        FaultOutcome::Installed("rejected, then replaced by a new node".to_owned())
    } else {
        FaultOutcome::Indeterminate("voters still answered the revoked node".to_owned())
    })
}
