//! Runs the CUDA code with NVIDIA's real compiler behind a stand-in for the driver (`tools/xtask/stand-in`). No kernel
//! runs, and the times that steer the tuning are invented, so this shows what is compiled and launched, but not
//! results or speed.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use super::node::{CheckedNode, Riftmesh};
use super::stand_in_log::DriverCalls;
use crate::shell;

/// NVIDIA's Python packages with the compiler and the headers.
const PACKAGES: [&str; 4] = [
    "nvidia-cuda-nvrtc==13.0.*",
    "nvidia-cuda-runtime==13.0.*",
    "nvidia-cuda-crt==13.0.*",
    "nvidia-cuda-cccl==13.0.*",
];

/// The 3x3 convolutions of the 96x6 network.
const CONVOLUTIONS: u64 = 13;
const LAUNCHES_PER_BATCH_MAX: u64 = 110;
/// Training reads its losses after this many steps.
const STEPS_PER_READ: u64 = 20;
/// An elementwise kernel works in place only if its input has no other handle, and `initialize_memory` in cubecl-cuda
/// holds one on another thread for a moment. So a second training may need a variant that the first one never compiled.
const NEW_VARIANTS_MAX: usize = 4;
/// Parts of the names of elementwise kernels, fused or not.
const ELEMENTWISE: [&str; 4] = ["elemwise_fuse", "binop", "unary", "mask_"];
/// The size of the 96x6 network's weights, at least.
const WEIGHT_BYTES: u64 = 4_000_000;

/// The options of a node that is a whole cluster.
const GPU_NODE: &str = "--bootstrap-expect 1 --slots 6 --gpu cuda:0";

#[derive(Clone, Copy)]
struct DriverFault {
    name: &'static str,
    /// The node must report one of these.
    messages: [&'static str; 2],
}

const NO_MEMORY: DriverFault = DriverFault {
    name: "memory",
    messages: ["memory", "status 2"],
};
const LOST: DriverFault = DriverFault {
    name: "lost",
    messages: ["launch", "status 719"],
};

/// Installs NVIDIA's packages below `scratch`, and returns the toolkit's folder.
fn toolkit(scratch: &Path) -> anyhow::Result<PathBuf> {
    let toolkit = scratch.join("packages/nvidia/cu13");
    if !toolkit.is_dir() {
        let mut pip = shell::command(
            scratch,
            "python3",
            "-m pip install --quiet --target packages",
        );
        shell::execute(pip.args(PACKAGES), "install Python 3 with pip")?;
    }
    Ok(toolkit)
}

/// Builds the stand-in, and returns the program that runs behind it in the new folder `name`.
fn behind_stand_in(
    root: &Path,
    binary: &Path,
    scratch: &Path,
    name: &str,
    capability: u32,
) -> anyhow::Result<Riftmesh> {
    let program = Riftmesh::new(binary, scratch.join(name))?;
    let (folder, toolkit) = (program.folder.clone(), toolkit(scratch)?);
    let compiler = toolkit.join("lib/libnvrtc.so.13").display().to_string();
    for (source, library, linked) in [
        ("driver.c", "libcuda.so", "-lc"),
        ("compiler.c", "libnvrtc.so", &compiler),
    ] {
        let options = "-O1 -Wall -Werror -shared -fPIC -Wl,--no-as-needed";
        let mut cc = shell::command(&folder, "cc", options);
        cc.arg(root.join("tools/xtask/stand-in").join(source));
        shell::execute(cc.args([linked, "-o", library]), "install gcc")?;
    }
    let libraries = std::env::join_paths([&folder, &toolkit.join("lib")])?;
    Ok(program
        .with("LD_LIBRARY_PATH", libraries)
        .with("CUDA_PATH", toolkit)
        .with("STAND_IN_CAPABILITY", capability.to_string())
        .with("STAND_IN_LOG", folder.join("driver.log"))
        .with("STAND_IN_FAULT", folder.join("fault")))
}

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

/// Checks inference and training of the 96x6 network, each in a first process and in a second one.
pub fn kernels(
    root: &Path,
    binary: &Path,
    scratch: &Path,
    capability: u32,
    device: &str,
) -> anyhow::Result<()> {
    let name = format!("sm{capability}");
    let program = behind_stand_in(root, binary, scratch, &name, capability)?;
    inference(&program, device)?;
    training(&program, device)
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
    ensure!(left <= most / 10, "a training keeps its memory");
    // Only the steps' results have many launches. The last of them comes after the weights have been uploaded.
    let steps = second
        .results
        .iter()
        .rfind(|work| work.launches > 100 * STEPS_PER_READ)
        .context("the losses were not read")?;
    eprintln!("{STEPS_PER_READ} training steps of 1,024 rows: {steps}");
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
pub fn changed_card(root: &Path, binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let compiled = |program: &Riftmesh| {
        let multiply = "measure --device cuda:0 --only product --seconds 1";
        // The probe of the toolkit is never loaded, so it has no name. It is compiled once for all cards.
        let has_name = |kernel: &&String| !kernel.ends_with(' ');
        calls_of(program, multiply).map(|calls| calls.compiled.iter().filter(has_name).count())
    };
    let small = |program: Riftmesh| program.with("STAND_IN_SMALL", "1");
    let fresh = behind_stand_in(root, binary, scratch, "first-card", 89)?;
    let expected = compiled(&small(fresh))?;
    let moved = behind_stand_in(root, binary, scratch, "changed-card", 89)?;
    ensure!(expected.min(compiled(&moved)?) > 0, "nothing was compiled");
    ensure!(
        compiled(&small(moved))? == expected,
        "the card has inherited the other's tuning"
    );
    Ok(())
}

/// Checks that a toolkit without the tensor cores' headers keeps a node from starting, and that a lack of memory and a
/// lost device rest the device and cost no job an attempt, also if the trainer meets it.
pub fn faults(root: &Path, binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let program = behind_stand_in(root, binary, scratch, "headers", 89)?;
    let headers = program.folder.join("include");
    fs::create_dir(&headers)?;
    for entry in fs::read_dir(toolkit(scratch)?.join("include"))? {
        let entry = entry?;
        if entry.file_name() != "crt" {
            std::os::unix::fs::symlink(entry.path(), headers.join(entry.file_name()))?;
        }
    }
    let folder = program.folder.clone();
    let program = program.with("CUDA_PATH", folder);
    program.run("cluster create --out credential")?;
    let node = CheckedNode::start(&program, "gpu", None, GPU_NODE)?;
    let Err(refusal) = node.wait_for("the self-test", || node.get("/metrics").ok()) else {
        bail!("the node started without the tensor cores' headers");
    };
    let refusal_text = refusal.to_string();
    eprintln!("without nvidia-cuda-crt, {refusal_text}");
    ensure!(
        refusal_text.contains("cannot open source file"),
        "the node did not give the compiler's message"
    );

    let program = |name| behind_stand_in(root, binary, scratch, name, 89);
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
    let plays = "--role worker --slots 1 --kinds selfplay";
    let player = CheckedNode::start(program, "cpu", Some(node.address), plays)?;
    let training = || node.list("/v1/jobs?kind=train&state=leased").ok()?.pop();
    player.wait_for("a training", training)?;
    inject(program, &node, NO_MEMORY, "/v1/jobs?kind=train")?;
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
    let is_whole = |job: &Value| job["failures"] == 0 && job["losses"] == 0;
    let are_whole = !jobs.is_empty() && jobs.iter().all(is_whole);
    ensure!(are_whole, "a job lost an attempt");
    Ok(fs::remove_file(trigger)?)
}
