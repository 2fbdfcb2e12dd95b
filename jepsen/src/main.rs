//! `riftmesh-jepsen run | check | replay | list | campaign | shrink | mutants | mesh`.
//!
//! Exit codes: 0 valid, 1 invalid, 2 unknown, 3 the harness itself failed.

mod args;

use std::io::{IsTerminal as _, stderr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use args::{BinaryArgs, CampaignArgs, CheckArgs, Cli, HarnessCommand, MutantsArgs, RunPlanArgs};
use clap::{Parser as _, ValueEnum};
use riftmesh_jepsen::attempt::Runner;
use riftmesh_jepsen::campaign::{self, Campaign};
use riftmesh_jepsen::cluster::Binaries;
use riftmesh_jepsen::linear::Budget;
use riftmesh_jepsen::mutants::{self, MUTANT_TESTS, MutantTest};
use riftmesh_jepsen::nemesis::Fault;
use riftmesh_jepsen::net::{Isolation, sandbox};
use riftmesh_jepsen::objects::{Keys, registers_are_linearizable};
use riftmesh_jepsen::plan::RunPlan;
use riftmesh_jepsen::run::{binary, judge_again, run};
use riftmesh_jepsen::shrink::shrink_run;
use riftmesh_jepsen::verdict::{Finding, Validity, worst};
use riftmesh_jepsen::workload::WorkloadKind;
use riftmesh_jepsen::{reaper, report};

fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_writer(stderr)
        .with_ansi(stderr().is_terminal())
        .init();
    let outcome = match Cli::parse().command {
        HarnessCommand::Run(args) => start(args),
        HarnessCommand::Check(args) => check(&args),
        HarnessCommand::Replay {
            folder,
            binaries,
            in_room,
        } => replay(&folder, binaries, in_room),
        HarnessCommand::List => {
            list();
            Ok(Validity::Valid)
        }
        HarnessCommand::Campaign(args) => campaign(args),
        HarnessCommand::Mesh {
            folder,
            binary,
            in_room,
        } => mesh(&folder, binary, in_room),
        HarnessCommand::Shrink {
            folder,
            tries,
            binaries,
        } => shorten(&folder, tries, binaries),
        HarnessCommand::Mutants(args) => test_mutants(&args),
        HarnessCommand::Reap => reaper::reap(std::io::stdin().lock())
            .map(|()| Validity::Valid)
            .map_err(Into::into),
    };
    match outcome {
        Ok(validity) => validity.exit_code(),
        Err(error) => {
            eprintln!("harness error, no verdict: {error:#}");
            ExitCode::from(3)
        }
    }
}

fn start(args: RunPlanArgs) -> anyhow::Result<Validity> {
    let plan = args.plan()?;
    run_plan(&plan, &args.binaries.find()?, &args.store, args.in_room)
}

fn replay(folder: &Path, binaries: BinaryArgs, in_room: bool) -> anyhow::Result<Validity> {
    let mut plan = RunPlan::read(folder)?;
    let folder = folder.canonicalize()?;
    let store = folder
        .parent()
        .context("the run folder has no parent folder")?;
    let mut binaries = binaries.find()?;
    plan.other = binaries.other.take().or(plan.other);
    binaries.other.clone_from(&plan.other);
    plan.old = binaries.old.take().or(plan.old);
    binaries.old.clone_from(&plan.old);
    run_plan(&plan, &binaries, store, in_room)
}

/// Runs a plan, inside a sandbox if it uses namespaces.
fn run_plan(
    plan: &RunPlan,
    binaries: &Binaries,
    store: &Path,
    in_room: bool,
) -> anyhow::Result<Validity> {
    plan.check()?;
    if plan.layout.net == Isolation::Namespaces {
        enter_sandbox(in_room)?;
    }
    let store = std::path::absolute(store).context("--store")?;
    Ok(print(&run(plan, binaries, &store)?))
}

/// Starts this program again inside a sandbox, unless it is in one.
fn enter_sandbox(in_room: bool) -> anyhow::Result<()> {
    if !in_room {
        match sandbox::enter()? {}
    }
    sandbox::set_up()
}

fn mesh(folder: &Path, named: Option<PathBuf>, in_room: bool) -> anyhow::Result<Validity> {
    let binary = binary(named)?;
    let folder = std::path::absolute(folder)?;
    enter_sandbox(in_room)?;
    std::fs::create_dir(&folder).with_context(|| format!("--folder {}", folder.display()))?;
    if let Err(error) = riftmesh_jepsen::mesh::run(&binary, &folder, &print_line) {
        print_line(&format!("{error:#}"));
        return Ok(Validity::Invalid);
    }
    Ok(Validity::Valid)
}

fn check(args: &CheckArgs) -> anyhow::Result<Validity> {
    let keys = if args.keyed {
        Keys::InValue
    } else {
        Keys::None
    };
    let budget = Budget {
        time: Duration::from_secs(args.seconds),
        ..Budget::default()
    };
    let mut all = Vec::new();
    for path in &args.histories {
        if args.histories.len() > 1 {
            print_line(&format!("{}:", path.display()));
        }
        let findings = if path.is_dir() {
            judge_again(path)?
        } else {
            let history = report::read_history(path)?;
            vec![registers_are_linearizable(&history, keys, budget)]
        };
        all.push(print(&findings));
    }
    if all.len() > 1 {
        let count = |validity| all.iter().filter(|of| **of == validity).count();
        let [valid, invalid, unknown] =
            [Validity::Valid, Validity::Invalid, Validity::Unknown].map(count);
        print_line(&format!(
            "{valid} valid, {invalid} invalid, {unknown} unknown"
        ));
    }
    Ok(all.into_iter().max().unwrap_or(Validity::Unknown))
}

fn campaign(args: CampaignArgs) -> anyhow::Result<Validity> {
    ensure!(
        args.hours > 0.0 && args.hours <= 1_000.0,
        "--hours takes more than 0, at most 1000"
    );
    let campaign = Campaign {
        binaries: args.binaries.find()?,
        store: std::path::absolute(&args.store).context("--store")?,
        net: args.net,
        time: Duration::from_secs(args.time),
        seed: args.seed,
        length: Duration::from_secs_f64(args.hours * 3_600.0),
    };
    campaign::run(&campaign, &print_line)
}

fn shorten(folder: &Path, tries: usize, binaries: BinaryArgs) -> anyhow::Result<Validity> {
    let folder = std::path::absolute(folder)?;
    let store = folder.join("shorter");
    let runner = Runner::new(&binaries.find()?, &store)?;
    Ok(match shrink_run(&folder, &runner, tries, &print_line)? {
        Some(plan) => {
            print_line(&plan.command());
            Validity::Invalid
        }
        None => {
            print_line("It did not fail again.");
            Validity::Unknown
        }
    })
}

fn test_mutants(args: &MutantsArgs) -> anyhow::Result<Validity> {
    let known = |name: &String| MUTANT_TESTS.iter().any(|test| test.mutant == name);
    if let Some(name) = args.only.iter().find(|name| !known(name)) {
        let all: Vec<_> = MUTANT_TESTS.iter().map(|test| test.mutant).collect();
        let all = all.join(", ");
        bail!("--only {name}: unknown mutant; expected one of {all}");
    }
    let binaries = Binaries::only(std::path::absolute(&args.binary).context("--binary")?);
    let mut runner = Runner::new(&binaries, &std::path::absolute(&args.store)?)?;
    let time = Duration::from_secs(args.seconds);
    print_line(mutants::HEAD);
    let mut validity = Validity::Valid;
    let wanted =
        |test: &&MutantTest| args.only.is_empty() || args.only.iter().any(|of| of == test.mutant);
    for test in MUTANT_TESTS.iter().filter(wanted) {
        let (is_detected, row) = test.run(&mut runner, time, args.seed)?;
        if !is_detected {
            validity = Validity::Invalid;
        }
        print_line(&row);
    }
    Ok(validity)
}

fn list() {
    for workload in WorkloadKind::value_variants() {
        print_line(&format!("workload {workload:14} {}", help(workload)));
    }
    for fault in Fault::all() {
        let (group, help) = (fault.group(), help(&fault));
        print_line(&format!("fault    {fault:14} {group:8} {help}"));
    }
}

fn help(value: &impl ValueEnum) -> String {
    let help = value
        .to_possible_value()
        .and_then(|value| value.get_help().map(ToString::to_string));
    help.unwrap_or_default()
}

fn print(findings: &[Finding]) -> Validity {
    for finding in findings {
        print_line(&finding.to_string());
    }
    let validity = worst(findings);
    print_line(&validity.to_string());
    validity
}

#[expect(
    clippy::print_stdout,
    reason = "verdicts and lists are this program's data"
)]
fn print_line(line: &str) {
    println!("{line}");
}
