//! `riftmesh up`: starts, supervises, displays and stops a cluster of processes on this machine.
//!
//! `up` holds no cluster state and makes no cluster decisions. It talks to the nodes over HTTP like any other client.

mod layout;
mod report;
mod start;
mod supervise;
mod view;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use anyhow::Context;
use riftmesh_api::answers::ProgressAnswer;
use riftmesh_api::client::ApiClient;
use riftmesh_learning::device::choice::{Backend, DeviceChoice};
use riftmesh_node::compose::exit_evidence::SupervisedNode;
use riftmesh_node::runtime::logging::LogSettings;
use riftmesh_selfplay::planner::settings::Preset;

use self::layout::{NodeLayout, Prepared};
use self::report::Report;
use self::supervise::{NodeCommandLine, Supervised};
use self::view::{View, fetch_status};
use crate::cli::{Exit, check_job_folder, make_folder};
use crate::interrupt::interrupts_or_stdout_closed;
use crate::output::{count, eprint_line, is_ansi_terminal, joined};

pub use self::layout::UpArgs;

/// The maximum number of supervisor notices waiting to be shown.
const NOTICES_MAX: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the cluster. It succeeds if any requested report is complete and every node stopped gracefully. After an
/// error, nothing is left running.
pub fn run(options: &UpArgs) -> anyhow::Result<Exit> {
    check_job_folder(&options.dir)?;
    // Validate the log settings here, because the nodes inherit them and would report errors only in their log files.
    LogSettings::from_environment()?;
    let prepared = layout::prepare(options)?;
    if !prepared.credential.exists() {
        riftmesh_node::make_credential(&prepared.credential)?;
    }
    let interrupts = interrupts_or_stdout_closed()?;
    let (notices, noticed) = sync_channel(NOTICES_MAX);
    supervise::start_rotation(prepared.nodes.iter().map(NodeLayout::log).collect())?;
    let (voters, workers) = start(&prepared, &notices, &interrupts)?;
    welcome(&prepared);
    let is_complete = watch(&prepared, options, &interrupts, &noticed);
    eprint_line("stopping the nodes");
    // Stop the workers first, so that they can return their jobs while there is still a leader.
    let clean = stop_all(workers) & stop_all(voters);
    if !clean {
        eprint_line("a node did not leave in time and was killed; nothing acknowledged is lost");
    }
    eprint_line(&format!(
        "everything is kept in {}; the same command resumes",
        options.dir.display()
    ));
    Ok(Exit::of(is_complete && clean))
}

/// Stops the nodes concurrently. Returns true if none had to be killed.
fn stop_all(nodes: Vec<Supervised>) -> bool {
    let since = Instant::now();
    nodes.iter().for_each(Supervised::request_stop);
    let left: Vec<bool> = nodes.into_iter().map(|node| node.wait(since)).collect();
    left.iter().all(|left| *left)
}

/// Starts every node. Returns the voters and the workers.
fn start(
    prepared: &Prepared,
    notices: &SyncSender<String>,
    interrupts: &Receiver<()>,
) -> anyhow::Result<(Vec<Supervised>, Vec<Supervised>)> {
    let exe = std::env::current_exe().context("cannot find this program's own file")?;
    let (voters, workers) = prepared.nodes.split_at(prepared.layout.voters.into());
    let seeds: Vec<_> = voters.iter().map(|place| place.address).collect();
    let start_node = |place: &NodeLayout| {
        make_folder(&place.dir)?;
        let command = NodeCommandLine {
            name: place.name.clone(),
            exe: exe.clone(),
            args: arguments(prepared, place, &seeds),
            log: place.log(),
            supervision: SupervisedNode {
                dir: place.dir.clone(),
                credential: Some(prepared.credential.clone()),
                seeds: seeds.clone(),
            },
        };
        Supervised::start(command, notices.clone())
    };
    let start_all =
        |places: &[NodeLayout]| places.iter().map(start_node).collect::<anyhow::Result<_>>();
    let voters = start_all(voters)?;
    // This comes before the workers, which would train a network from nothing.
    let (networks, options) = (&prepared.first_networks, prepared.layout.start());
    start::import_networks(networks, &seeds, &options, interrupts).context("--from")?;
    Ok((voters, start_all(workers)?))
}

fn arguments(prepared: &Prepared, place: &NodeLayout, seeds: &[SocketAddr]) -> Vec<String> {
    let layout = &prepared.layout;
    let mut args = vec!["node".to_owned(), "run".to_owned(), "--lifeline".to_owned()];
    let mut option =
        |name: &str, value: &dyn Display| args.extend([format!("--{name}"), value.to_string()]);
    option("dir", &place.dir.display());
    option("name", &place.name);
    option("listen", &place.address);
    option("http", &place.address);
    option("role", &if place.voter { "voter" } else { "worker" });
    option("seeds", &joined(seeds, ","));
    option("credential", &prepared.credential.display());
    option("configuration", &layout.configuration);
    let preset = clap::ValueEnum::to_possible_value(&layout.preset);
    option("preset", &preset.unwrap_or_default().get_name());
    for (name, value) in layout.tuning.options() {
        option(name, &value);
    }
    option("seed", &layout.seed);
    if place.voter {
        option("bootstrap-expect", &layout.voters);
    } else {
        let owns_gpus = gpu_owner(prepared) == Some(place);
        let finds_gpus = owns_gpus && layout.device == DeviceChoice::Auto;
        if !(finds_gpus && layout.has_usual_slots()) {
            option("slots", &layout.slots);
        }
        // Only GPUs train that preset's network, so the worker needs one that works.
        if finds_gpus && layout.preset == Preset::Gpu {
            option("gpu", &"all");
        } else if owns_gpus {
            option("gpu", &layout.device);
        }
    }
    args
}

/// Returns the worker that runs the GPU, if there is one. Several runners on one GPU would not share their batches.
fn gpu_owner(prepared: &Prepared) -> Option<&NodeLayout> {
    let first = prepared.nodes.iter().find(|place| !place.voter);
    first.filter(|_| prepared.device != Backend::Cpu)
}

fn welcome(prepared: &Prepared) {
    let layout = &prepared.layout;
    let verb = if prepared.resumed {
        "resuming"
    } else {
        "starting"
    };
    let voters = count(layout.voters.into(), "voter");
    let workers = count(layout.workers.into(), "worker");
    let (slots, learned) = (count(layout.slots.into(), "slot"), &layout.configuration);
    eprint_line(&format!(
        "{verb} {voters} and {workers} with {slots}, learning {learned}"
    ));
    if let Some(owner) = gpu_owner(prepared) {
        eprint_line(&format!(
            "{} tests {}, which can take minutes; `status` then lists the result",
            owner.name, prepared.device
        ));
    }
    let first = prepared.nodes[0].address;
    eprint_line(&format!("to play in a browser: http://{first}/play"));
    eprint_line("from another terminal:");
    for line in hints(first, console::Term::stderr().size().1.into()) {
        eprint_line(&line);
    }
    eprint_line("Ctrl-C stops; kill -9 anything you like: it comes back");
}

/// Returns example commands that query the node at `first`, with explanations if they fit.
fn hints(first: SocketAddr, columns: usize) -> Vec<String> {
    let program = match std::env::current_exe() {
        Ok(exe) => shell_command(&exe, std::env::var_os("PATH").as_deref()),
        Err(_) => "riftmesh".to_owned(),
    };
    let is_usual = first.port() == 7_700 && crate::cli::asks_this_machine();
    let addr = if is_usual {
        String::new()
    } else {
        format!(" --addr {first}")
    };
    let commands = [
        ("status", "everything at a glance"),
        ("leader", "who leads"),
        ("job watch", "what is done"),
        ("model list", "what was learned"),
    ];
    let commands = commands.map(|(command, what)| (format!("{program} {command}{addr}"), what));
    let widest = commands.iter().map(|(command, _)| command.len()).max();
    let widest = widest.unwrap_or_default();
    let has_room = commands
        .iter()
        .all(|(_, what)| widest + what.len() + 5 <= columns);
    let lines = commands.iter().map(|(command, what)| {
        if has_room {
            format!("  {command:<widest$}   {what}")
        } else {
            format!("  {command}")
        }
    });
    let curl = format!("  curl http://{first}/v1/status");
    lines.chain([curl]).collect()
}

/// Displays the cluster until `--once` or `--for` is met, then runs the report. Returns false if that is incomplete.
fn watch(
    prepared: &Prepared,
    options: &UpArgs,
    interrupts: &Receiver<()>,
    notices: &Receiver<String>,
) -> bool {
    let addresses = Vec::from_iter(prepared.nodes.iter().map(|it| it.address.to_string()));
    let client = ApiClient::new(&addresses);
    let mut view = View::new(is_ansi_terminal());
    let mut report = Report::new(&client, prepared.layout.start());
    let mut has_options = !prepared.resumed;
    let begin = Instant::now();
    let mut verdicts_before = BTreeMap::new();
    loop {
        let status = fetch_status(&client);
        notices.try_iter().for_each(|notice| view.event(&notice));
        view.show_link(&addresses[0]);
        view.show(begin.elapsed(), &status);
        if !has_options && status.as_ref().is_ok_and(|it| it.leader.confirmed) {
            let updated = start::update_start(&client, &prepared.layout.start());
            has_options = updated
                .map_err(|error| view.event(&format!("the options are not applied yet: {error}")))
                .is_ok();
        }
        if let Some(line) = report.advance(begin.elapsed()) {
            view.event(&line);
        }
        let has_verdict = |progress: &ProgressAnswer| {
            let now = progress.verdicts.iter().map(|verdict| verdict.number).max();
            let name = progress.configuration.clone();
            now > *verdicts_before.entry(name).or_insert(now)
        };
        let over = match options.duration {
            Some(limit) => begin.elapsed() >= limit,
            None => options.once && status.is_ok_and(|it| it.progress.iter().any(has_verdict)),
        };
        if over {
            return report.finish(interrupts, &mut view, begin);
        }
        if interrupts.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
            return true;
        }
    }
}

const NAME: &str = "riftmesh";

/// Returns `riftmesh` if the search path `path` resolves it to `exe`, otherwise the shell-quoted path of `exe`.
fn shell_command(exe: &Path, path: Option<&OsStr>) -> String {
    let folders = path.into_iter().flat_map(std::env::split_paths);
    let found = folders
        .map(|dir| dir.join(NAME))
        .find(|file| file.is_file());
    // Another build with the same name may be incompatible.
    let same = |file: &Path| std::fs::canonicalize(file).ok() == std::fs::canonicalize(exe).ok();
    if found.is_some_and(|found| same(&found)) {
        return NAME.to_owned();
    }
    quoted(&exe.display().to_string())
}

fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "/._-+".contains(c);
    if text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The commands that `up` prints must work even if the binary is not on the search path.
    #[test]
    fn printed_command_runs_this_executable() {
        let temp = tempfile::tempdir().unwrap();
        let file = |folder: &str| {
            let dir = temp.path().join(folder);
            fs::create_dir(&dir).unwrap();
            let file = dir.join(NAME);
            fs::write(&file, folder).unwrap();
            file
        };
        let (ours, other, odd) = (file("ours"), file("other"), file("it's odd"));
        let path = |files: &[&Path]| {
            let folders = files.iter().map(|file| file.parent().unwrap());
            std::env::join_paths(folders).unwrap()
        };
        let by_path = ours.to_str().unwrap();
        assert_eq!(shell_command(&ours, None), by_path);
        assert_eq!(shell_command(&ours, Some(&path(&[&other, &ours]))), by_path);
        assert_eq!(shell_command(&ours, Some(&path(&[&ours, &other]))), NAME);
        let odd = shell_command(&odd, None);
        assert!(odd.ends_with(r"/it'\''s odd/riftmesh'"), "{odd}");
    }
}
