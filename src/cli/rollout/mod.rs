//! `rollout`: restarts the nodes in an order that keeps the cluster working.

mod plan;
mod restart;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, value_parser};
use riftmesh_api::answers::{LeaderAnswer, MemberAnswer};
use riftmesh_api::client::ApiClient;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use self::plan::{RolloutPlan, Stage};
use self::restart::{Binary, Restarter};
use crate::cli::Exit;
use crate::cli::common::members::MemberFilter;
use crate::cli::common::query::AskArgs;
use crate::cli::common::secret::CredentialArgs;
use crate::interrupt::stop_flag;
use crate::output::{count, eprint_line, print_line, progress_bar};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh rollout                     after installing a package on each node
  sudo riftmesh rollout --binary FILE  send it to nodes with --accept-updates
  riftmesh rollout --label gpu --dry-run
One worker goes first, then the voters singly with the leader last, then the
other workers in batches. A node whose new build fails returns to its old one,
and the rollout stops. The level stays until `riftmesh cluster upgrade`.
Exit codes: 0 done, 1 stopped, 3 no node answered")]
pub struct RolloutArgs {
    /// Sign this binary and send it through the mesh. Default: each node runs what a new start would
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    credential: CredentialArgs,
    /// Workers that restart at once. Default: a quarter of them, at most 64
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    batch: Option<u16>,
    /// Time in which a new build must reach the quorum
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "2m")]
    within: Duration,
    /// Time for which the first node must keep working before the others follow
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "5s")]
    watch: Duration,
    /// Print the order, and restart nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    filter: MemberFilter,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Serialize)]
struct Outcome<'a> {
    node: NodeId,
    name: &'a str,
    stage: &'static str,
    from: Option<&'a str>,
    to: Option<String>,
    error: Option<String>,
}

impl<'a> Outcome<'a> {
    fn planned(stage: Stage, member: &'a MemberAnswer) -> Self {
        Self {
            node: member.node,
            name: &member.name,
            stage: stage.name(),
            from: member.version.as_deref(),
            to: None,
            error: None,
        }
    }

    fn line(&self, as_json: bool, width: usize) -> anyhow::Result<String> {
        let from = self.from.unwrap_or("-");
        let what = match (&self.to, &self.error) {
            _ if as_json => return Ok(serde_json::to_string(self)?),
            (Some(to), _) => format!("{from} -> {to}"),
            (_, Some(error)) => format!("failed: {error}"),
            (None, None) => from.to_owned(),
        };
        let line = format!("{:6}  {:width$}  {what}", self.stage, self.name);
        Ok(riftmesh_base::text::printable(&line).into_owned())
    }
}

pub fn run(args: &RolloutArgs) -> anyhow::Result<Exit> {
    let client = args.ask.client();
    check_level(&client)?;
    let read = |file| Binary::read(file, &args.credential, &client);
    let binary = args.binary.as_deref().map(read).transpose()?;
    let mut restarter = Restarter::new(client, binary, args.within);
    let members = choose(args, &restarter)?;
    let began = Instant::now();
    let widths = members.iter().map(|member| member.name.chars().count());
    let width = widths.max().unwrap_or_default();
    let mut plan = RolloutPlan::new(members, args.batch);
    if args.dry_run {
        let leader: LeaderAnswer = restarter.client.get("/v1/leader")?.answer;
        while let Some((stage, batch)) = plan.next(leader.node) {
            for member in &batch {
                print_line(&Outcome::planned(stage, member).line(args.ask.json, width)?);
            }
        }
        return Ok(Exit::Ok);
    }
    let restarted = walk(args, &mut restarter, plan, width)?;
    let time = Millis::from(began.elapsed());
    eprint_line(&format!("restarted {} in {time}", count(restarted, "node")));
    Ok(Exit::Ok)
}

/// Refuses a cluster below level 9, because the first leader of this build would raise it for good.
fn check_level(client: &ApiClient) -> anyhow::Result<()> {
    /// Only the leader's metrics name the level, but every node tells whether it has level 9's copies of games.
    #[derive(Deserialize)]
    struct Risk {
        copies_games: bool,
    }
    let risk = client.get::<Risk>("/v1/files/risk");
    let risk =
        risk.context("cannot tell whether the cluster is at level 9, so nothing was restarted")?;
    ensure!(
        risk.answer.copies_games,
        "the cluster is below level 9, at which this build does not run, so nothing was restarted;\n\
         repeat `riftmesh cluster upgrade` until it reaches 9, which cannot be undone"
    );
    Ok(())
}

/// Returns the nodes to restart, after checking that each of them can.
fn choose(args: &RolloutArgs, restarter: &Restarter) -> anyhow::Result<Vec<MemberAnswer>> {
    let mut members = args.filter.fetch(&restarter.client)?.answer;
    let absent = members.extract_if(.., |member| member.state != "up");
    for MemberAnswer { name, state, .. } in absent.filter(|member| member.state != "left") {
        eprint_line(&format!("{name} is {state}, and is left out"));
    }
    ensure!(
        !members.is_empty(),
        "no node that is up matches; `riftmesh members` lists the nodes"
    );
    let mut chosen = Vec::new();
    for member in members {
        if restarter.is_due(&member).context("nothing was restarted")? {
            chosen.push(member);
        } else {
            eprint_line(&format!("{} runs this binary already", member.name));
        }
    }
    Ok(chosen)
}

/// Returns the number of nodes that it has restarted.
fn walk(
    args: &RolloutArgs,
    restarter: &mut Restarter,
    mut plan: RolloutPlan,
    width: usize,
) -> anyhow::Result<usize> {
    if plan.remaining() == 0 {
        return Ok(0);
    }
    restarter.begin()?;
    let is_stopped = stop_flag(|| eprint_line("stopping once these nodes are back"))?;
    let bar = progress_bar(plan.remaining() as u64, "nodes")?;
    bar.enable_steady_tick(Duration::from_secs(1));
    let stopped = |plan: &RolloutPlan| {
        let rest = count(plan.remaining(), "node");
        format!("the rollout has stopped, and left {rest} alone")
    };
    let mut watched = Vec::new();
    while plan.remaining() > 0 {
        for member in &watched {
            restarter
                .check_stayed_up(member)
                .with_context(|| stopped(&plan))?;
        }
        let (leader, members) = restarter.wait_for_voters()?;
        ensure!(!is_stopped.load(Ordering::Relaxed), stopped(&plan));
        for worker in plan.remove_departed(&members) {
            bar.suspend(|| eprint_line(&format!("{} is gone, and is left out", worker.name)));
            bar.dec_length(1);
        }
        let Some((stage, batch)) = plan.next(Some(leader)) else {
            break;
        };
        let watch = watched.first().map_or(args.watch, |_| Duration::ZERO);
        let mut has_failed = false;
        for (member, result) in batch.iter().zip(restarter.restart(&batch, watch)?) {
            has_failed |= result.is_err();
            let outcome = Outcome {
                error: result.clone().err(),
                to: result.ok(),
                ..Outcome::planned(stage, member)
            };
            let line = outcome.line(args.ask.json, width)?;
            bar.suspend(|| print_line(&line));
            bar.inc(1);
        }
        let advice = match args.binary {
            Some(_) => "`riftmesh node logs NAME` has the details",
            None => {
                "if the installed file is at fault, put the old one back before a machine restarts"
            }
        };
        ensure!(!has_failed, "{}\n{advice}", stopped(&plan));
        if stage != Stage::Worker {
            watched.extend(batch);
        }
    }
    Ok(bar.position() as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::common::fake_node::fake_node_with;

    #[test]
    fn a_cluster_below_level_9_is_refused() {
        let check = |copies_games: bool| {
            let envelope = serde_json::json!({
                "node": NodeId(1), "name": "v1", "mode": "linearizable", "answer": {"copies_games": copies_games},
            });
            let node = fake_node_with(Some("200 OK"), envelope.to_string());
            check_level(&ApiClient::new(&[node]))
        };
        check(true).unwrap();
        let refusal = check(false).unwrap_err().to_string();
        assert!(refusal.contains("`riftmesh cluster upgrade`"), "{refusal}");
    }
}
