//! A membership scenario on eight machines, one of them behind NAT. Covers one-way partitions, packet loss, a flapping
//! link, an address change and crashes. Observes the cluster through the CLI's `--json` output and by inspecting every
//! frame.

mod machine;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use self::machine::{Machine, PORT};
use crate::net::masquerade::Masquerade;
use crate::net::namespace::{self, Namespace};
use crate::net::rule::Rule;
use crate::net::sniffer::Sniffer;
use crate::net::wire::Wire;
use crate::phase::{RunPhase, lock};

/// The machines' names, voters first; the last is behind NAT. The names are long because short names would appear in
/// ciphertext by chance.
const NAMES: [&str; 8] = [
    "alderwood",
    "birchwood",
    "cedarwood",
    "dogwoods-4",
    "elmwoods-5",
    "firwoods-6",
    "ginkgotree",
    "hazelwoods",
];
const VOTERS: usize = 3;
const BEHIND_NAT: usize = 7;
/// Indices of the other machines with a role in the scenario.
const ONE_WAY_TARGET: usize = 4;
const FLAPPING: usize = 5;
const MULTI_ADDRESS: usize = 3;
const MOVING: usize = 6;
/// The NAT's public address.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 208);
/// The unroutable address that one node advertises first.
const UNROUTABLE: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);
const NEW_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 107);
/// The duration of the network faults, which exceeds the time after which a silent member is declared down.
const NETWORK_FAULT_TIME: Duration = Duration::from_secs(24);
const FLAP: Duration = Duration::from_millis(1_500);
/// The frame loss during the network faults, in thousandths.
const LOSS: u32 = 50;
/// The timeout of each step. Steps take seconds on an idle machine, but load must not fail the test; benchmarks measure
/// speed.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs the scenario and passes progress lines to `report`. Must be called inside a sandbox.
pub fn run(binary: &Path, folder: &Path, report: &dyn Fn(&str)) -> anyhow::Result<()> {
    let outcome = Scenario::build(binary, folder, report)?.run();
    outcome.inspect_err(|_| report(&format!("the nodes' logs are in {}", folder.display())))
}

struct Scenario<'a> {
    machines: Vec<Machine>,
    wire: Wire,
    sniffer: Arc<Mutex<Sniffer>>,
    seeds: String,
    credential: String,
    report: &'a dyn Fn(&str),
}

impl<'a> Scenario<'a> {
    fn build(binary: &Path, folder: &Path, report: &'a dyn Fn(&str)) -> anyhow::Result<Self> {
        let (mut machines, mut ends) = (Vec::new(), Vec::new());
        let count = u8::try_from(NAMES.len())?;
        for (number, name) in (0..count).zip(NAMES) {
            let (namespace, end) = Namespace::create(name, number, count)?;
            machines.push(Machine::new(name, number, namespace, folder, binary)?);
            ends.push(end);
        }
        machines[MULTI_ADDRESS].unreachable_address = Some(UNROUTABLE);
        let wire = Wire::start(ends, 1);
        let inside = machines[BEHIND_NAT].address;
        wire.masquerade(BEHIND_NAT, Masquerade::new(inside, OUTSIDE));
        for machine in &machines {
            namespace::add_arp_entry(&machine.name, OUTSIDE, u8::try_from(BEHIND_NAT)?)?;
            namespace::add_arp_entry(&machine.name, NEW_ADDRESS, u8::try_from(MOVING)?)?;
        }
        let seeds = machines[..VOTERS].iter();
        let seeds: Vec<_> = seeds.map(|m| format!("{}:{PORT}", m.address)).collect();
        // Node names must never appear in plaintext.
        let words = NAMES.map(|name| (format!("the name {name}"), name.as_bytes().to_vec()));
        let sniffer = Arc::new(Mutex::new(Sniffer::new(PORT, words)));
        let watched = Arc::clone(&sniffer);
        wire.watch(move |frame| lock(&watched).look(frame));
        Ok(Self {
            machines,
            wire,
            sniffer,
            seeds: seeds.join(","),
            credential: folder.join("cluster.credential").display().to_string(),
            report,
        })
    }

    fn run(&mut self) -> anyhow::Result<()> {
        self.form()?;
        self.work_behind_the_router()?;
        self.network_faults()?;
        self.another_address()?;
        self.the_relay_dies()?;
        self.nat_node_dies()?;
        self.nothing_was_readable()
    }

    /// Bootstraps three voters, then joins five workers with a join token.
    fn form(&mut self) -> anyhow::Result<()> {
        self.machines[0].cli(&["cluster", "create", "--out", &self.credential])?;
        (0..VOTERS).try_for_each(|number| self.start(number, &[]))?;
        let mut token = None;
        self.wait_for("the voters make a token", |scenario| {
            let made = scenario.machines[0].cli(&["token", "create", "--uses", "5"]);
            token = made.ok();
            token.is_some()
        })?;
        let token = token.context("no token")?.trim().to_owned();
        lock(&self.sniffer).seek("the join token", token.as_bytes());
        for number in VOTERS..NAMES.len() {
            let mut options = vec!["--join", &token];
            options.extend((number == BEHIND_NAT).then_some("--dial-out"));
            self.start(number, &options)?;
        }
        self.wait_for("all eight are up everywhere", Self::all_are_up)?;
        self.wait_for(
            "a node with an unreachable first address is reached at its second",
            |scenario| {
                let ping = ["mesh", "ping", NAMES[MULTI_ADDRESS], "--count", "1"];
                let mut voters = scenario.machines[..VOTERS].iter();
                voters.all(|voter| voter.cli(&ping).is_ok())
            },
        )?;
        self.wait_for(
            "all nodes know the relay of the node behind NAT",
            |scenario| {
                let relay = scenario.relay_of_nat_node();
                relay.is_some() && scenario.everybody(|members| relay_of(members) == relay)
            },
        )
    }

    /// Checks that the node behind NAT claims and completes a job.
    fn work_behind_the_router(&mut self) -> anyhow::Result<()> {
        let id = self.id_of(BEHIND_NAT)?;
        let mut claimed: Vec<(String, String)> = Vec::new();
        self.wait_for(
            "the node behind NAT completes a job that it claimed",
            |scenario| {
                let Ok(jobs) = scenario.machines[1].cli_json(&["job", "list", "--limit", "200"])
                else {
                    return false;
                };
                for job in jobs.as_array().into_iter().flatten() {
                    if let Some(token) = lease_of(job, &id)
                        && let Some(job) = job["id"].as_str()
                    {
                        claimed.push((job.to_owned(), token));
                    }
                }
                let is_done = |job: &Value| {
                    let key = (job["id"].as_str(), job["last_token"].as_str());
                    let claim = claimed
                        .iter()
                        .any(|(id, token)| key == (Some(id), Some(token)));
                    claim && job["state"].to_string().to_lowercase().contains("done")
                };
                jobs.as_array().into_iter().flatten().any(is_done)
            },
        )
    }

    /// Checks that no member is declared down under a simultaneous one-way partition, flapping link and packet loss.
    fn network_faults(&mut self) -> anyhow::Result<()> {
        let begin = Instant::now();
        let (mut looks, mut unanswered, mut is_up) = (0, 0, true);
        let before = self.wire.tally();
        while begin.elapsed() < NETWORK_FAULT_TIME {
            is_up = !is_up;
            self.wire.set(|from, to| Rule {
                loss: LOSS,
                cut: (from, to) == (VOTERS, ONE_WAY_TARGET)
                    || (!is_up && (from == FLAPPING || to == FLAPPING)),
                ..Rule::default()
            });
            RunPhase::default().wait(FLAP);
            for machine in &self.machines {
                // Workers forward this query, so it shows only the voters' views.
                let Ok(members) = machine.cli_json(&["members"]) else {
                    unanswered += 1;
                    continue;
                };
                for name in NAMES {
                    ensure!(
                        matches!(state(&members, name), Some("up" | "suspect")),
                        "FAILED  {} declared {name} down under network faults, after {:?}: {members}",
                        machine.name,
                        begin.elapsed()
                    );
                }
                looks += 1;
            }
        }
        let tally = self.wire.tally().since(&before);
        self.wire.heal();
        ensure!(
            tally.cut > 0 && tally.lost > 0 && looks > unanswered,
            "FAILED  the faults had no effect, or most queries failed: {tally}, {looks} answered, {unanswered} failed"
        );
        (self.report)(&format!(
            "ok      no member was declared down in {looks} queries over {:?} of a one-way cut, a flapping link and {} % loss \
             ({tally})",
            begin.elapsed(),
            LOSS / 10
        ));
        self.wait_for("all are up again everywhere", Self::all_are_up)
    }

    /// Checks that a node keeps its id when its address changes.
    fn another_address(&mut self) -> anyhow::Result<()> {
        let id = self.id_of(MOVING)?;
        let machine = &mut self.machines[MOVING];
        machine.kill()?;
        machine.move_to(NEW_ADDRESS)?;
        self.start(MOVING, &[])?;
        let address = format!("{NEW_ADDRESS}:{PORT}");
        self.wait_for("a moved node keeps its id at its new address", |scenario| {
            scenario.everybody(|members| {
                member(members, NAMES[MOVING]).is_some_and(|member| {
                    member["address"] == address && member["node"] == id && member["state"] == "up"
                })
            })
        })
    }

    fn the_relay_dies(&mut self) -> anyhow::Result<()> {
        let relay = self.relay_of_nat_node().context("no relay")?;
        let number = self
            .machines
            .iter()
            .position(|machine| machine.is_at(&relay))
            .with_context(|| format!("{relay} is none of the eight"))?;
        self.machines[number].kill()?;
        self.wait_for(
            "the node behind NAT has another relay, and all remaining nodes see it as up",
            |scenario| {
                let living = scenario
                    .machines
                    .iter()
                    .filter(|it| it.name != NAMES[number]);
                Self::all_see(living, |members| {
                    let now = relay_of(members);
                    now.is_some_and(|now| now != relay)
                        && state(members, NAMES[BEHIND_NAT]) == Some("up")
                })
            },
        )?;
        self.start(number, &[])?;
        self.wait_for("the relay that died is back", |scenario| {
            scenario.everybody(|members| state(members, NAMES[number]) == Some("up"))
        })
    }

    /// A crash behind NAT causes no port-unreachable error, so the node is declared down, and its session ends, only
    /// after the full suspicion timeout.
    fn nat_node_dies(&mut self) -> anyhow::Result<()> {
        self.machines[BEHIND_NAT].kill()?;
        self.wait_for(
            "the node behind NAT is down everywhere, and has no session and no job",
            |scenario| {
                Self::all_see(scenario.machines[..BEHIND_NAT].iter(), |members| {
                    member(members, NAMES[BEHIND_NAT]).is_some_and(|member| {
                        member["state"] == "down"
                            && member["session"].is_null()
                            && member["jobs"] == 0
                    })
                })
            },
        )
    }

    fn nothing_was_readable(&mut self) -> anyhow::Result<()> {
        let sniffer = lock(&self.sniffer);
        let (found, packets) = (sniffer.found().join("\n"), sniffer.quic());
        ensure!(found.is_empty(), "FAILED  seen on the wire:\n{found}");
        ensure!(packets > 1_000, "FAILED  only {packets} packets were seen");
        (self.report)(&format!(
            "ok      on the wire were only QUIC and probes, and nothing readable: {sniffer}"
        ));
        Ok(())
    }

    fn start(&mut self, number: usize, more: &[&str]) -> anyhow::Result<()> {
        let mut options = vec!["--seeds", &self.seeds];
        if number < VOTERS {
            options.extend(["--credential", &self.credential]);
            options.extend(["--bootstrap-expect", "3", "--preset", "smoke"]);
        } else {
            options.extend(["--slots", "1"]);
        }
        options.extend(more);
        self.machines[number].start(&options)
    }

    /// True if the members that each of `machines` reports satisfy `sees`.
    fn all_see<'m>(
        mut machines: impl Iterator<Item = &'m Machine>,
        sees: impl Fn(&Value) -> bool,
    ) -> bool {
        machines.all(|machine| machine.cli_json(&["members"]).is_ok_and(|it| sees(&it)))
    }

    fn all_are_up(&self) -> bool {
        self.everybody(|members| NAMES.iter().all(|name| state(members, name) == Some("up")))
    }

    fn wait_for(&mut self, what: &str, mut done: impl FnMut(&Self) -> bool) -> anyhow::Result<()> {
        let begin = Instant::now();
        if !RunPhase::default().wait_until(STEP_TIMEOUT, || done(self)) {
            for machine in &mut self.machines {
                let status = if machine.is_running() {
                    "runs"
                } else {
                    "ended"
                };
                let members = machine.cli_json(&["members"]).unwrap_or_default();
                (self.report)(&format!("{} {status}, and sees {members}", machine.name));
            }
            bail!("FAILED  {what}: not within {STEP_TIMEOUT:?}");
        }
        let seconds = begin.elapsed().as_secs_f64();
        (self.report)(&format!("ok      {what}: {seconds:.1} s"));
        Ok(())
    }

    fn everybody(&self, sees: impl Fn(&Value) -> bool) -> bool {
        Self::all_see(self.machines.iter(), sees)
    }

    fn id_of(&self, number: usize) -> anyhow::Result<String> {
        let members = self.machines[0].cli_json(&["members"])?;
        let id = member(&members, NAMES[number]).and_then(|member| member["node"].as_str());
        id.map(str::to_owned).context("the node is not a member")
    }

    fn relay_of_nat_node(&self) -> Option<String> {
        relay_of(&self.machines[VOTERS].cli_json(&["members"]).ok()?)
    }
}

fn member<'a>(members: &'a Value, name: &str) -> Option<&'a Value> {
    members
        .as_array()?
        .iter()
        .find(|member| member["name"] == name)
}

fn state<'a>(members: &'a Value, name: &str) -> Option<&'a str> {
    member(members, name)?["state"].as_str()
}

fn relay_of(members: &Value) -> Option<String> {
    let relay = member(members, NAMES[BEHIND_NAT])?["relay"].as_str();
    relay.map(str::to_owned)
}

/// Returns the fencing token of the job's lease if `node` holds it.
fn lease_of(job: &Value, node: &str) -> Option<String> {
    let variants = job["state"].as_object()?.values();
    let mut leases = variants.filter(|lease| lease["node"] == node);
    leases.next()?["token"].as_str().map(str::to_owned)
}
