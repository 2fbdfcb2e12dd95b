//! Runs the CUDA code with NVIDIA's real compiler behind a stand-in for the driver (`tools/xtask/stand-in`). No kernel
//! runs, and the times that steer the tuning are invented, so this shows what is compiled and launched, but not
//! results or speed.

use std::fs;

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use super::node::{CheckedNode, Riftmesh};
use super::stand_in_log::{DriverCalls, StreamWork};
use super::toolkit::{PACKAGES, StandIn};

/// The 3x3 convolutions of the 96x6 network.
const CONVOLUTIONS: u64 = 13;
const LAUNCHES_PER_BATCH_MAX: u64 = 110;
/// SOAP may add 15 % to the 803 launches of a step with AdamW.
const LAUNCHES_PER_STEP_MAX: u64 = 923;
/// Mixed precision adds this many, which convert tensors.
const CASTS_PER_STEP: u64 = 72;
/// The stand-in has 8 GiB. A training leaves this much to self-play, matches and the driver.
const TRAINING_MIB_MAX: u64 = 6 << 10;
/// Training refreshes its bases and reads its losses after this many steps.
const STEPS_PER_READ: u64 = 20;
/// An elementwise kernel works in place only if its input has no other handle, and `initialize_memory` in cubecl-cuda
/// holds one on another thread for a moment. So a second training may need a variant that the first one never compiled.
const NEW_VARIANTS_MAX: usize = 4;
/// Parts of the names of elementwise kernels, fused or not.
const ELEMENTWISE: [&str; 4] = ["elemwise_fuse", "binop", "unary", "mask_"];
/// The size of the 96x6 network's weights, at least.
const WEIGHT_BYTES: u64 = 4_000_000;

/// The options of a node that is a whole cluster.
const GPU_NODE: &str = "--bootstrap-expect 1 --slots 6 --budget 4 --gpu cuda:0";

#[derive(Clone, Copy)]
struct DriverFault {
    name: &'static str,
    /// The node must report one of these.
    messages: &'static [&'static str],
    /// The most attempts that its jobs may lose in all.
    attempts: u64,
}

const NO_MEMORY: DriverFault = DriverFault {
    name: "memory",
    messages: &["did not fit the memory"],
    attempts: 1,
};
const LOST: DriverFault = DriverFault {
    name: "lost",
    messages: &["launch", "status 719"],
    attempts: 0,
};

/// Runs `line` and returns its calls of the driver and the compiler.
fn calls_of(program: &Riftmesh, line: &str) -> anyhow::Result<DriverCalls> {
    let log = program.folder.join("driver.log");
    fs::write(&log, "")?;
    program.run(line)?;
    let calls = DriverCalls::parse(&fs::read_to_string(log)?);
    let (compiled, failed) = (calls.compiled.len(), calls.failed);
    eprintln!("{compiled} kernels compiled, {failed} failed");
    ensure!(calls.failed == 0, "a kernel did not compile");
    Ok(calls)
}

/// Checks inference and training of the 96x6 network, each in a first process and in a second one, and then that the
/// largest board compiles and fits the memory.
pub fn kernels(stand_in: StandIn<'_>, capability: u32, device: &str) -> anyhow::Result<()> {
    let program = stand_in.program(&format!("sm{capability}"), capability)?;
    inference(&program, device)?;
    training(&program, device)?;
    largest_board(&program, device)
}

fn largest_board(program: &Riftmesh, device: &str) -> anyhow::Result<()> {
    let options = "--only evaluation --batches 16,64 --seconds 0 --configurations hexagonal_2p";
    let playing = calls_of(program, &format!("measure --device {device} {options}"))?;
    program.run("selfplay hexagonal_2p --device cpu --games 6 --simulations 2 --full-percent 100 --out large")?;
    let options = format!("--device {device} --shape parity --batch 1024 --steps 2 --out third");
    let training = calls_of(program, &format!("train large {options}"))?;
    let [playing, training] = [playing, training].map(|calls| calls.allocated_max >> 20);
    eprintln!("on hexagonal, evaluation took {playing} MiB of the device, and training {training}");
    ensure!(training <= TRAINING_MIB_MAX, "the training does not fit");
    Ok(())
}

fn inference(program: &Riftmesh, device: &str) -> anyhow::Result<()> {
    let evaluate =
        format!("measure --device {device} --only evaluation --batches 64,512 --seconds 3");
    let first = calls_of(program, &evaluate)?;
    ensure!(!first.compiled.is_empty(), "nothing was compiled");
    let second = calls_of(program, &evaluate)?;
    let again = &second.compiled;
    ensure!(again.is_empty(), "the second process compiled {again:?}");
    let batch = second.results.last().context("no batch was read")?;
    eprintln!("a batch of 512: {batch}");
    ensure!(batch.waits == 1, "a batch must wait for the device once");
    ensure!(
        batch.launches <= LAUNCHES_PER_BATCH_MAX,
        "a batch has more than {LAUNCHES_PER_BATCH_MAX} launches"
    );
    ensure!(
        batch.plain_products == 0 && batch.tensor_core_products >= CONVOLUTIONS,
        "a convolution or a matrix product does not use tensor cores"
    );
    Ok(())
}

fn training(program: &Riftmesh, device: &str) -> anyhow::Result<()> {
    program.run(
        "selfplay hex8_2p --device cpu --games 64 --simulations 2 --full-percent 100 --out games",
    )?;
    let train = |out: &str| {
        let steps = 2 * STEPS_PER_READ;
        let options =
            format!("--device {device} --shape parity --batch 1024 --steps {steps} --out {out}");
        calls_of(program, &format!("train games {options}"))
    };
    let first = train("first")?;
    ensure!(!first.compiled.is_empty(), "nothing was compiled");
    let second = train("second")?;
    let (left, most) = (second.allocated >> 20, second.allocated_max >> 20);
    eprintln!("training took {most} MiB of the device, and left {left}");
    ensure!(most > 0, "the stand-in logged no allocation");
    ensure!(most <= TRAINING_MIB_MAX, "the training does not fit");
    ensure!(left <= most / 10, "a training keeps its memory");
    // The last long run of launches ends where a refresh reads the covariances, and the rest of that step follows.
    let is_steps = |pair: &&[StreamWork]| pair[0].launches > 100 * STEPS_PER_READ;
    let Some([steps, refresh]) = second.results.windows(2).rfind(is_steps) else {
        bail!("the bases were not refreshed");
    };
    eprintln!(
        "{STEPS_PER_READ} training steps of 1,024 rows: {steps}\nthe refresh of the bases: {refresh}"
    );
    let each = (steps.launches + refresh.launches) / STEPS_PER_READ;
    eprintln!("{each} launches for each step");
    let most = LAUNCHES_PER_STEP_MAX + u64::from(device.ends_with("bf16")) * CASTS_PER_STEP;
    ensure!(each <= most, "a step has more than {most} launches");
    ensure!(
        steps.largest_upload < WEIGHT_BYTES && steps.uploaded < STEPS_PER_READ * WEIGHT_BYTES,
        "a step uploads as much as the weights"
    );
    ensure!(
        steps.plain_products == 0
            && steps.tensor_core_products >= 2 * CONVOLUTIONS * STEPS_PER_READ,
        "a convolution or a matrix product does not use tensor cores"
    );
    let is_new_variant = |kernel: &String| {
        ELEMENTWISE.iter().any(|part| kernel.contains(part)) && !first.compiled.contains(kernel)
    };
    ensure!(
        second.compiled.len() <= NEW_VARIANTS_MAX && second.compiled.iter().all(is_new_variant),
        "the second process compiled {:?}",
        second.compiled
    );
    Ok(())
}

/// Checks that a card is tuned anew when the cache of kernels comes from another one of the same compute capability.
pub fn changed_card(stand_in: StandIn<'_>) -> anyhow::Result<()> {
    let compiled = |program: &Riftmesh| {
        let multiply = "measure --device cuda:0 --only product --seconds 1";
        // The probe of the toolkit is never loaded, so it has no name. It is compiled once for all cards.
        let has_name = |kernel: &&String| !kernel.ends_with(' ');
        calls_of(program, multiply).map(|calls| calls.compiled.iter().filter(has_name).count())
    };
    let small = |program: Riftmesh| program.with("STAND_IN_SMALL", "1");
    let fresh = stand_in.program("first-card", 89)?;
    let expected = compiled(&small(fresh))?;
    let moved = stand_in.program("changed-card", 89)?;
    ensure!(expected.min(compiled(&moved)?) > 0, "nothing was compiled");
    ensure!(
        compiled(&small(moved))? == expected,
        "the card has inherited the other's tuning"
    );
    Ok(())
}

/// Returns the message with which a node with `program`'s GPU refuses to start.
fn refusal(program: &Riftmesh) -> anyhow::Result<String> {
    program.run("cluster create --out credential")?;
    let node = CheckedNode::start(program, "gpu", None, GPU_NODE)?;
    let Err(refusal) = node.wait_for("the self-test", || node.get("/metrics").ok()) else {
        bail!("the node has started");
    };
    eprintln!("{refusal}");
    Ok(refusal.to_string())
}

/// Checks that an old card and a lack of the compiler are named, and keep a node from starting only if it has asked for
/// that GPU. A lack of memory and a lost device must rest the device, also if the trainer meets them.
pub fn faults(stand_in: StandIn<'_>) -> anyhow::Result<()> {
    let is_named = refusal(&stand_in.program("old", 70)?)?.contains("the card is too old");
    ensure!(is_named, "the node did not say that the card is too old");
    let program = stand_in.program("no-compiler", 89)?;
    fs::remove_dir_all(program.folder.join(PACKAGES))?;
    ensure!(
        refusal(&program)?.contains("extra `[cuda]`"),
        "the node gave no advice"
    );
    let node = CheckedNode::start(
        &program,
        "auto",
        None,
        "--bootstrap-expect 1 --slots 1 --gpu auto",
    )?;
    node.wait_for("a failed GPU in the list", || {
        let members = node.list("/v1/members").ok()?;
        (members.first()?["report"]["devices"][0]["state"] == "failed").then_some(())
    })?;
    drop(node);

    let program = |name| stand_in.program(name, 89);
    fault_in_selfplay(&program("memory")?, NO_MEMORY, 0.0)?;
    fault_in_selfplay(&program("lost")?, LOST, 3.0)?;
    fault_in_training(&program("training")?)
}

/// Injects `fault` after this many `batches`, and waits until the node plays again.
fn fault_in_selfplay(program: &Riftmesh, fault: DriverFault, batches: f64) -> anyhow::Result<()> {
    program.run("cluster create --out credential")?;
    let node = CheckedNode::start(program, "gpu", None, GPU_NODE)?;
    let after = |batches: f64| (node.totals().ok()?.batches >= batches).then_some(());
    node.wait_for("the time for the fault", || after(batches))?;
    inject(program, &node, fault, "/v1/jobs?limit=1000")?;
    let next = node.totals()?.batches + 1.0;
    node.wait_for("a batch after the cooldown", || after(next))
}

/// Lets a second node play, so that only the trainer can meet the fault, and waits until a training starts again.
fn fault_in_training(program: &Riftmesh) -> anyhow::Result<()> {
    program.run("cluster create --out credential")?;
    let node = CheckedNode::start(program, "gpu", None, &format!("{GPU_NODE} --kinds train"))?;
    node.wait_for("the self-test", || node.get("/metrics").ok())?;
    // A trainer that had its memory already would tune every kernel in vain before it read the fault.
    let fault = DriverFault {
        name: "trainer's memory",
        ..NO_MEMORY
    };
    fs::write(program.folder.join("fault"), fault.name)?;
    let plays = "--role worker --slots 1 --kinds selfplay";
    let _player = CheckedNode::start(program, "cpu", Some(node.address), plays)?;
    let training = || node.list("/v1/jobs?kind=train&state=leased").ok()?.pop();
    inject(program, &node, fault, "/v1/jobs?kind=train")?;
    let log = program.folder.join("driver.log");
    fs::write(&log, "")?;
    // The self-test launches kernels too, but it reduces nothing.
    let is_reduction = |call: &str| call.starts_with("launch ") && call.contains("reduce");
    node.wait_for("a training's kernel after the cooldown", || {
        let has_launched = fs::read_to_string(&log).ok()?.lines().any(is_reduction);
        (has_launched && training().is_some()).then_some(())
    })
}

/// Injects `fault` into a node, and takes it away again after the node has returned its jobs. `jobs_path` lists all
/// that it could run.
fn inject(
    program: &Riftmesh,
    node: &CheckedNode,
    fault: DriverFault,
    jobs_path: &str,
) -> anyhow::Result<()> {
    let trigger = program.folder.join("fault");
    fs::write(&trigger, fault.name)?;
    let show = format!("node show gpu --json --addr {}", node.address);
    let reason = node.wait_for("a cooldown", || {
        let shown = String::from_utf8(program.command(&show).output().ok()?.stdout).ok()?;
        let (_, reason) = shown.split_once("the device is unavailable: ")?;
        reason.lines().next().map(str::to_lowercase)
    })?;
    eprintln!("{}: {reason}", fault.name);
    ensure!(
        fault.messages.iter().any(|words| reason.contains(words)),
        "that is not the driver's message"
    );
    let jobs = node.wait_for("the jobs' return", || {
        let jobs = node.list(jobs_path).ok()?;
        jobs.iter()
            .all(|job| job["state"].get("leased").is_none())
            .then_some(jobs)
    })?;
    let counts = jobs
        .iter()
        .flat_map(|job| [&job["failures"], &job["losses"]]);
    let lost: u64 = counts.filter_map(Value::as_u64).sum();
    ensure!(
        !jobs.is_empty() && lost <= fault.attempts,
        "the jobs lost {lost} attempts"
    );
    Ok(fs::remove_file(trigger)?)
}
