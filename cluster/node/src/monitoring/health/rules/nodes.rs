//! Rules about single nodes.

use std::collections::BTreeMap;

use riftmesh_api::problem::{ProblemKind as Code, Severity};
use riftmesh_base::limits::CERTIFICATE_LIFETIME;
use riftmesh_base::{Millis, Role};
use riftmesh_membership::NodeState;

use super::time_to_find;
use crate::monitoring::health::actions::drain_obstacle;
use crate::monitoring::health::facts::{HealthFacts, NodeFacts};
use crate::monitoring::health::memory::{HealthMemory, RECENT};
use crate::monitoring::health::tracker::RuleFinding;
use crate::peers::gossip::metadata::GPU_IDLE_PERCENT;
use crate::peers::protocol::Vitals;

/// Warn below this remaining validity, because renewal was due at half of the lifetime.
const EXPIRY_WARNING: Millis = Millis(CERTIFICATE_LIFETIME.0 / 4);
/// Far above the error of the measurement, and far below the hour at which new certificates are rejected.
const CLOCK_SKEW_MAX: Millis = Millis::from_secs(60);
/// The median log write of a sound disk, even a rotating one, is well below this.
const SYNC_MAX: Millis = Millis(100);
/// A node that returns more often within [`RECENT`] is flapping.
const RETURNS_MAX: usize = 3;

pub fn findings(facts: &HealthFacts, memory: &HealthMemory) -> Vec<RuleFinding> {
    let mut names = BTreeMap::new();
    for node in &facts.nodes {
        *names.entry(&node.name).or_insert(0) += 1;
    }
    let (clock, mut found) = (cluster_clock(facts, memory), Vec::new());
    for node in &facts.nodes {
        let is_unique = names.get(&node.name) == Some(&1);
        let target = if is_unique && is_plain(&node.name) {
            node.name.clone()
        } else {
            node.id.to_string()
        };
        let rules = NodeRules {
            facts,
            memory,
            node,
            target,
        };
        let always = [rules.absence(), rules.flapping(), rules.disk_full()];
        found.extend(always.into_iter().flatten());
        if node.is_present() {
            let machine = [
                rules.not_allowed(),
                rules.disk_slow(),
                rules.blobs_unreadable(),
                rules.clock_skew(clock),
                rules.certificate().or_else(|| rules.api_certificate()),
            ];
            found.extend(machine.into_iter().flatten());
            // Each of these explains those after it.
            let faulty = rules.drained().or_else(|| rules.fault());
            found.extend(faulty.or_else(|| rules.cooldown().or_else(|| rules.idle_gpu())));
        }
    }
    found
}

/// True if the name can be pasted into a shell. Workers choose their own names.
fn is_plain(name: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    name.starts_with(char::is_alphanumeric) && name.chars().all(is_plain)
}

/// Returns the offset of the voter whose clock is nearest to the median of all nodes. This voter's own clock cannot be
/// the reference, because it may be the wrong one.
fn cluster_clock(facts: &HealthFacts, memory: &HealthMemory) -> i64 {
    let mut all = Vec::from_iter(memory.vitals.values().map(|it| it.clock_ahead_ms));
    all.sort_unstable();
    let median = all.get(all.len() / 2).copied().unwrap_or(0);
    let voters = facts.nodes.iter().filter(|node| node.role == Role::Voter);
    let offsets = voters.filter_map(|node| Some(memory.vitals.get(&node.id)?.clock_ahead_ms));
    offsets.min_by_key(|it| it.abs_diff(median)).unwrap_or(0)
}

struct NodeRules<'a> {
    facts: &'a HealthFacts,
    memory: &'a HealthMemory,
    node: &'a NodeFacts,
    target: String,
}

impl NodeRules<'_> {
    /// Puts the node's name before `predicate`, and replaces `NODE` in `advice`.
    fn finding(&self, code: Code, predicate: &str, advice: &str) -> RuleFinding {
        let (name, advice) = (&self.node.name, advice.replace("NODE", &self.target));
        RuleFinding::new(code, name, format!("{name} {predicate}"), advice)
    }

    /// Only a note if no tasks are withheld, because a store that keeps only games and networks may be intended.
    fn not_allowed(&self) -> Option<RuleFinding> {
        let (rights, offers) = self.node.withheld.as_ref()?;
        let (name, target, options) = (&self.node.name, &self.target, rights.and(offers).options());
        let summary = format!("{name} offers to {offers}, which its token does not allow");
        let advice = format!("if you trust it, `riftmesh node allow {target} {options}`");
        let finding = RuleFinding::new(Code::NotAllowed, name, summary, advice);
        if offers.tasks.is_empty() {
            return Some(finding.with_severity(Severity::Note));
        }
        Some(finding)
    }

    fn vitals(&self) -> Option<&Vitals> {
        Some(&self.memory.vitals.get(&self.node.id)?.vitals)
    }

    fn absence(&self) -> Option<RuleFinding> {
        let state = match self.node.gossip.state {
            Some(NodeState::Alive) => return None,
            Some(NodeState::Suspect) => "is suspect",
            Some(NodeState::Down) => "is down",
            Some(NodeState::Left) => "has left",
            None => "is absent",
        };
        let (observed, (code, _)) = (&self.facts.observed, self.node.absence());
        let advice = match self.node.role {
            Role::Voter if !observed.has_quorum => {
                "start it on its own data directory; no voter can be removed without a quorum"
            }
            Role::Voter if !observed.voters.contains(&self.node.id) => {
                "it has no vote, and `riftmesh node retire NODE --reason gone` forgets it; a spare can be started \
                 again, but a voter from before a restore or a recovery needs an empty directory"
            }
            Role::Voter => {
                "start it if it still has its data directory; if not, or if it is gone for good, \
                 `riftmesh raft remove-voter NODE` and `riftmesh node retire NODE --reason gone`"
            }
            Role::Worker if self.memory.is_forgotten(self.facts, self.node) => return None,
            Role::Worker => {
                "it is forgotten by itself, or now by `riftmesh node retire NODE --reason gone`"
            }
        };
        Some(self.finding(code, &format!("({}) {state}", self.node.id), advice))
    }

    fn flapping(&self) -> Option<RuleFinding> {
        let returns = self.memory.past(self.node)?.returns.len();
        (returns > RETURNS_MAX).then(|| {
            let what = format!("stopped answering and came back {returns} times in {RECENT}");
            let advice = "check its link and load: `riftmesh mesh ping NODE`";
            let finding = self.finding(Code::LinkFlapping, &what, advice);
            finding.caused_by([self.node.absence()])
        })
    }

    fn disk_full(&self) -> Option<RuleFinding> {
        let (chosen, disk) = (self.facts.settings.disk_reserve_mib, self.vitals()?.disk()?);
        let is_watched = self.node.is_present() || self.node.role == Role::Voter;
        (is_watched && disk.is_short(chosen)).then(|| {
            let (free, reserve) = (disk.free >> 20, disk.reserve(chosen).div_ceil(1 << 20));
            let what = format!("has {free} MiB of disk space left, less than the reserve of {reserve} MiB");
            let advice = "make room; it takes no jobs or copies until then, and `riftmesh data risk` shows what it stores";
            self.finding(Code::DiskFull, &what, advice)
        })
    }

    fn blobs_unreadable(&self) -> Option<RuleFinding> {
        let what = "cannot list its folder `blobs`, so it neither copies nor checks files";
        let advice = "`riftmesh node logs NODE` names the folder; mend its rights or its disk";
        let cannot_list = self.vitals()?.cannot_list_blobs;
        cannot_list.then(|| self.finding(Code::BlobsUnreadable, what, advice))
    }

    fn disk_slow(&self) -> Option<RuleFinding> {
        let median = self.vitals()?.sync_median.filter(|it| *it >= SYNC_MAX)?;
        let what = format!("needs {median} for a typical write to its log");
        let advice = "give it a faster disk, or `riftmesh raft remove-voter NODE`";
        Some(self.finding(Code::DiskSlow, &what, advice))
    }

    fn clock_skew(&self, reference: i64) -> Option<RuleFinding> {
        let ahead = self.memory.vitals.get(&self.node.id)?.clock_ahead_ms;
        let skew = Millis(ahead.abs_diff(reference));
        (skew > CLOCK_SKEW_MAX).then(|| {
            let direction = if ahead > reference { "ahead" } else { "behind" };
            let what = format!("has a clock that is {skew} {direction}; certificates depend on it");
            let advice = "on its machine: `timedatectl set-ntp true`";
            self.finding(Code::ClockSkew, &what, advice)
        })
    }

    fn certificate(&self) -> Option<RuleFinding> {
        let reported = self.vitals().map(|vitals| vitals.certificate);
        let expires = reported.or(self.node.certificate)?;
        let (what, advice) = match expires.since(self.facts.observed.date) {
            left if left >= EXPIRY_WARNING => return None,
            Millis(0) => (
                "has an expired certificate".to_owned(),
                "let it join again: `riftmesh token create`",
            ),
            left => (
                format!("has not renewed its certificate, which expires in {left}"),
                "on its machine: `riftmesh cert renew`",
            ),
        };
        Some(self.finding(Code::CertificateExpiring, &what, advice))
    }

    fn api_certificate(&self) -> Option<RuleFinding> {
        let validity = self.memory.vitals.get(&self.node.id)?.api_certificate?;
        let warning = validity.warning(self.facts.observed.date)?;
        let what = format!("serves HTTPS with a certificate that {warning}");
        let advice = "on its machine, replace the files of `--api-cert` and `--api-cert-key`; it needs no restart";
        Some(self.finding(Code::CertificateExpiring, &what, advice))
    }

    fn drained(&self) -> Option<RuleFinding> {
        let reason = &self.facts.open_drain(self.node)?.reason;
        let what = format!("is drained, and its games of the last day do not train: {reason}");
        let advice = "repair it, then `riftmesh node undrain NODE`";
        Some(self.finding(Code::NodeDrained, &what, advice))
    }

    fn fault(&self) -> Option<RuleFinding> {
        let fault = self.memory.evidence.faults.get(&self.node.id)?;
        let mut what = format!("is faulty: {}", fault.reason);
        if let Some(why) = drain_obstacle(self.facts) {
            what += &format!("; it is not drained, because {why}");
        }
        let advice = "`riftmesh node drain NODE` also keeps its games out of training";
        Some(self.finding(fault.code, &what, advice))
    }

    fn cooldown(&self) -> Option<RuleFinding> {
        if self.node.session.is_none() || self.node.draining || self.disk_full().is_some() {
            return None;
        }
        let what = match (&self.node.gossip.cooldown, &self.node.cooldown) {
            (Some(why), _) if !self.node.gossip.has_ready_gpu => format!("takes no jobs: {why}"),
            (Some(why), None) => format!("rests a GPU: {why}"),
            (_, Some(trial)) if trial.left == Millis(0) => {
                format!("gets one job at a time: {}", trial.reason)
            }
            (_, Some(cooldown)) => {
                format!("gets no work for {}: {}", cooldown.left, cooldown.reason)
            }
            (None, None) => return None,
        };
        let advice = "it tries again by itself; `riftmesh node logs NODE` has the errors";
        Some(self.finding(Code::NodeCooldown, &what, advice))
    }

    fn idle_gpu(&self) -> Option<RuleFinding> {
        let session = self.node.session.as_ref();
        let session = session.filter(|session| session.record.cuda && self.node.gets_jobs())?;
        let ready = self.facts.ready(|kind| session.record.takes(kind));
        let is_unused = matches!(self.node.gossip.gpu_percent, Some(..GPU_IDLE_PERCENT));
        let why = match session.jobs.first() {
            _ if ready == 0 => return None,
            None => {
                "it holds no job; they may need other labels, more slots or more memory".to_owned()
            }
            Some(job) if is_unused => format!("its jobs, such as {job}, do not use the GPU"),
            Some(_) => return None,
        };
        let what = format!("has an idle GPU beside {ready} ready job(s): {why}");
        let advice = "compare `riftmesh job list --state ready` with `riftmesh node show NODE`";
        let finding = self.finding(Code::GpuIdle, &what, advice);
        // Short jobs can pass between two checks.
        let progress = session.jobs.is_empty().then_some(self.node.done);
        Some(finding.unless_moving(progress, time_to_find(Code::GpuIdle, &self.facts.settings)))
    }
}
