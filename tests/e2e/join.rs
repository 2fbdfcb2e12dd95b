//! Tests of joining a cluster with valid and invalid join tokens.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use riftmesh_base::{BlobHash, ClusterId, JoinTokenId, Millis};
use riftmesh_transport::{JoinToken, TokenSecret, request_join};
use serde_json::{Value, json};

use crate::command::{Shell, assert_has};
use crate::machine::{Machine, WORKER, wait};

/// Test fixture: three running voters, and three machines whose nodes are not started yet.
pub struct ManualCluster {
    pub voters: [Machine; 3],
    pub seeds: String,
    pub worker: Machine,
    /// A machine for join attempts that should fail.
    pub intruder: Machine,
    /// A spare machine that joins later.
    pub late: Machine,
}

impl ManualCluster {
    pub fn start() -> Self {
        Self::start_with("")
    }

    pub fn start_with(options: &str) -> Self {
        let (voters, seeds) = Machine::three_voters(options);
        voters[0].wait_for_leader();
        let [worker, intruder, late] =
            ["w", "intruder", "late"].map(|name| Machine::new(&voters[0].folder, name));
        Self {
            voters,
            seeds,
            worker,
            intruder,
            late,
        }
    }

    pub fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        let machines: Vec<_> = self
            .voters
            .iter()
            .chain([&self.worker, &self.intruder])
            .collect();
        wait(what, &machines, poll)
    }

    pub fn ask(&self, path: &str) -> Option<Value> {
        self.voters[0].ask(path)
    }

    pub fn token(&self, options: &str) -> String {
        self.run(&format!("token create {options}"))
    }

    /// Returns the number of rejections for `reason`, summed over all voters.
    fn refused(&self, reason: &str) -> u64 {
        let counts = self.voters.iter().map(|voter| {
            let answer = voter.ask("/v1/certificate").unwrap();
            answer["refused"][reason].as_u64().unwrap_or(0)
        });
        counts.sum()
    }

    /// Asserts that joining with `token` fails with the message `reason`. If `label` is given, also asserts that a
    /// voter logged the rejection and counted it under that label.
    fn assert_join_rejected(&self, token: &str, label: Option<&str>, reason: &str) {
        self.assert_join_rejected_on(&self.intruder, token, label, reason);
    }

    /// Like [`Self::assert_join_rejected`], for any machine.
    fn assert_join_rejected_on(
        &self,
        machine: &Machine,
        token: &str,
        label: Option<&str>,
        reason: &str,
    ) {
        let before = label.map(|label| self.refused(label));
        let stderr = machine.refused(&self.seeds, &format!("--join {token}"));
        assert!(stderr.contains(reason), "`{reason}` is not in: {stderr}");
        assert!(!stderr.contains(token), "the token is repeated: {stderr}");
        if let (Some(label), Some(before)) = (label, before) {
            assert_eq!(self.refused(label), before + 1, "{label}");
            let logs: Vec<_> = self.voters.iter().map(Machine::log).collect();
            assert!(logs.iter().any(|log| log.contains(reason)), "{reason}");
        }
        let came = machine.dir.join("data/node.credential");
        assert!(!came.exists(), "{label:?} let it in");
    }

    pub fn member(&self) -> Option<Value> {
        self.voters[0].member("w")
    }
}

/// Commands go to the first voter.
impl Shell for ManualCluster {
    fn command(&self, line: &str) -> Command {
        self.voters[0].command(line)
    }
}

/// A worker joins with a token, runs a job, restarts without the token, renews its certificate, and is shut out
/// permanently once it is revoked.
#[test]
fn a_machine_joins_with_a_token() {
    let mut cluster = ManualCluster::start();
    let token = cluster.token("--uses 1 --expires 1h");
    let seeds = cluster.seeds.clone();
    // Pass the token in a file, so that it does not show in the process list.
    let file = cluster.worker.dir.join("token");
    fs::write(&file, &token).unwrap();
    cluster.worker.start(&seeds, "--join @token --slots 1");
    let member = cluster.wait("the worker is there", || {
        cluster
            .member()
            .filter(|member| member["state"] == "up" && !member["session"].is_null())
    });
    assert_eq!(member["role"], "worker");
    let node = member["node"].as_str().unwrap().to_owned();
    cluster.wait("the worker completes a job", || {
        let jobs = cluster.ask("/v1/jobs?state=done&limit=10")?;
        (!jobs.as_array()?.is_empty()).then_some(())
    });
    let secret = cluster.worker.dir.join("data/node.credential");
    let mode = fs::metadata(&secret).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!cluster.worker.dir.join("data/node.key").exists());
    let listed = cluster.ask("/v1/tokens").unwrap();
    assert_eq!(listed[0]["nodes"], json!([node]));
    assert!(listed[0].get("secret").is_none(), "{listed}");

    let peers = cluster.worker.dir.join("data/peers");
    cluster.wait("the worker has saved its peers", || {
        let met = fs::read_to_string(&peers).ok()?;
        (met.lines().count() == 1 + cluster.voters.len()).then_some(())
    });
    cluster.worker.kill();
    fs::remove_file(&file).unwrap();
    let gone = cluster.late.address();
    cluster.worker.start(&gone, "--slots 1");
    let session = member["session"].clone();
    cluster.wait("the worker rejoins without a token or a live seed", || {
        cluster
            .member()
            .filter(|now| now["node"] == node.as_str() && !now["session"].is_null())
            .filter(|now| now["session"] != session)
    });

    let issued = |cluster: &ManualCluster| {
        cluster.ask("/v1/certificates").unwrap()["certificates"][0]["issued"].as_u64()
    };
    let before = issued(&cluster);
    cluster.worker.json("cert renew");
    assert!(issued(&cluster) > before);

    let revoke = format!("cert revoke {node} --reason stolen");
    cluster.worker.refuses(&revoke, 1, "may not order");
    assert_eq!(cluster.worker.try_run("token create"), None);
    assert!(cluster.refused("not-permitted") > 0);

    cluster.run(&revoke);
    cluster.wait("the revoked worker is disconnected", || {
        let out = cluster.member()?["session"].is_null() && cluster.refused("revoked") > 0;
        out.then_some(())
    });
    cluster.wait("the worker sees the rejection", || {
        cluster.worker.log().contains("revoked").then_some(())
    });
    let counted = r#"riftmesh_refused_total{reason="revoked"}"#;
    let counts = |voter: &Machine| voter.text("/metrics").unwrap().contains(counted);
    assert!(cluster.voters.iter().any(counts));

    // A new token does not readmit a revoked node.
    cluster.worker.kill();
    fs::remove_file(&secret).unwrap();
    let token = cluster.token("--expires 1h");
    let reason = "this node was revoked";
    cluster.assert_join_rejected_on(&cluster.worker, &token, Some("node-revoked"), reason);
}

/// Each kind of invalid token is rejected, and both the joining node and the operator see the reason.
#[test]
fn invalid_join_attempts_are_rejected() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let good = cluster.token("--expires 1h");
    let token: JoinToken = good.parse().unwrap();
    let like = |change: fn(&mut JoinToken)| {
        let mut other = token.clone();
        change(&mut other);
        other.to_text().to_string()
    };
    cluster.assert_join_rejected("sesame", None, "not a join token");
    cluster.assert_join_rejected(&good[..good.len() - 9], None, "damaged join token");
    let unknown = like(|token| token.id = JoinTokenId(1));
    cluster.assert_join_rejected(&unknown, Some("unknown-token"), "has no such join token");
    let guessed = like(|token| token.secret = TokenSecret::generate());
    cluster.assert_join_rejected(
        &guessed,
        Some("wrong-secret"),
        "the secret of the join token is wrong",
    );
    // The token is never sent to voters that do not match its pinned cluster and CA.
    let elsewhere = like(|token| token.cluster = ClusterId([9; 16]));
    cluster.assert_join_rejected(&elsewhere, None, "no seed belongs to the token's cluster");
    let pinned = like(|token| token.authority = BlobHash([9; 32]));
    cluster.assert_join_rejected(&pinned, None, "no seed belongs to the token's cluster");
    let over = like(|token| token.expires = Millis(1));
    cluster.assert_join_rejected(&over, None, "the join token has expired");

    let short = cluster.token("--expires 1s");
    cluster.wait("the short token has expired", || {
        cluster.try_run("token list")?.find("expired")
    });
    // Change the expiry in the token's text, or the joining node would reject it before a voter does.
    let mut short: JoinToken = short.parse().unwrap();
    short.expires = Millis(u64::MAX >> 1);
    cluster.assert_join_rejected(
        &short.to_text(),
        Some("token-expired"),
        "the join token has expired",
    );

    let revoked = cluster.token("");
    let id = revoked.parse::<JoinToken>().unwrap().id.to_string();
    cluster.run(&format!("token revoke {id}"));
    cluster.assert_join_rejected(
        &revoked,
        Some("token-revoked"),
        "the join token was revoked",
    );

    cluster
        .worker
        .start(&seeds, &format!("--join {good} --slots 0"));
    let came = cluster.worker.dir.join("data/node.credential");
    cluster.wait("the worker joins", || came.exists().then_some(()));
    cluster.assert_join_rejected(&good, Some("token-used-up"), "the join token is used up");
    // A known node id with a new key: the data directory has lost its credential.
    cluster.worker.kill();
    let kept = cluster.worker.dir.join("kept");
    fs::rename(&came, &kept).unwrap();
    let another = cluster.token("--expires 1h");
    let reason = "another key is known under this node id";
    cluster.assert_join_rejected_on(&cluster.worker, &another, Some("node-taken"), reason);
    fs::rename(&kept, &came).unwrap();
    // A malformed request.
    let before = cluster.refused("malformed");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let voter = cluster.voters[0].address().parse().unwrap();
    let knocking = request_join(
        voter,
        token.cluster,
        token.authority,
        b"\x01\xff\xff".as_slice().into(),
        Duration::from_secs(5),
    );
    let answer = runtime.block_on(knocking).unwrap();
    assert!(
        String::from_utf8_lossy(&answer).contains("malformed request"),
        "{answer:?}"
    );
    assert_eq!(cluster.refused("malformed"), before + 1);
    // A voter needs the cluster's credential, and a node's credential cannot be copied to another node.
    let stderr = cluster.intruder.refused(&seeds, "--role voter");
    assert_has(&stderr, "a voter needs the cluster's credential");
    let stderr = cluster.intruder.refused(&seeds, "");
    assert!(stderr.contains("holds no certificate"), "{stderr}");
    fs::copy(came, cluster.intruder.dir.join("data/node.credential")).unwrap();
    let stderr = cluster.intruder.refused(&seeds, "");
    assert!(stderr.contains("cannot be copied"), "{stderr}");
}

/// Voters renew only certificates that the cluster issued. They refuse a node that issued its own with the cluster's
/// credential and no longer has that credential.
#[test]
fn self_issued_certificate_is_not_renewed() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    cluster.worker.start(&seeds, &format!("{WORKER} --slots 0"));
    cluster.worker.until_success("cert renew");
    cluster.worker.kill();
    cluster.worker.start(&seeds, "--slots 0");
    let before = cluster.refused("not-certified");
    let reason = "the cluster has no record of a certificate of this node";
    cluster.wait("the worker sees the rejection", || {
        let denied = cluster.worker.output("cert renew");
        assert!(!denied.status.success(), "it was certified: {denied:?}");
        let stderr = String::from_utf8(denied.stderr).unwrap();
        stderr.contains(reason).then_some(())
    });
    assert!(cluster.refused("not-certified") > before);
    let logs: Vec<_> = cluster.voters.iter().map(Machine::log).collect();
    assert!(logs.iter().any(|log| log.contains(reason)), "{logs:?}");
}
