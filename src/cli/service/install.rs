//! `service install`: writes the options, the units and the account of a service, and starts it.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, Permissions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf, absolute};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::parser::ValueSource;
use clap::{ArgAction, Args, FromArgMatches};
use indicatif::{ProgressBar, ProgressFinish};
use riftmesh_api::answers::{CertificateAnswer, LeaderAnswer, MemberAnswer};
use riftmesh_api::client::ApiClient;
use riftmesh_api::owner_key::SERVICE_KEYS;
use riftmesh_base::Role;
use riftmesh_node::cluster::founding::ALONE;
use riftmesh_node::runtime::config::{JOIN_VARIABLE, NodeConfig};
use riftmesh_node::trust::CREDENTIAL_FILE;
use riftmesh_transport::ClusterAuthority;
use riftmesh_userio::output::{OutputFile, Replace};
use riftmesh_userio::text::read_text;
use rustix::fs::{XattrFlags, setxattr};
use toml::{Table, Value};
use zeroize::Zeroizing;

use super::{SETTINGS, UNIT_FOLDER, UNITS, require_systemd, system};
use crate::cli::common::secret::{SERVICE_DIR, ask_secret};
use crate::cli::common::values::normalize_lists;
use crate::cli::node::{RunArgs, config_file, is_founded};
use crate::cli::token::{Invitation, invite};
use crate::output::eprint_line;

const OPTIONS_FILE: &str = "/etc/riftmesh/node.toml";
const VARIABLES_FILE: &str = "/etc/riftmesh/node.env";
/// The binary that the units name.
const OWN_PROGRAM: &str = "/usr/local/bin/riftmesh";
/// The binary of the Debian package, which brings its own units.
const PACKAGED_PROGRAM: &str = "/usr/bin/riftmesh";
const PACKAGED_UNIT: &str = "/lib/systemd/system/riftmesh.service";
/// The options with which no token is asked for.
const ENOUGH: [&str; 5] = ["--join", "--found", "--credential", "--alone", "--help"];
/// A node gives up joining after a minute, and says why.
const READY_WITHIN: Duration = Duration::from_secs(90);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sudo riftmesh service install --found lab    prints the lines for the others
  sudo riftmesh service install                keeps /etc/riftmesh/node.toml,
                                               and asks for a token if needed
  sudo riftmesh service install --join @FILE --accept-updates
The options replace those in /etc/riftmesh/node.toml, whose tasks stay. The data
is in /var/lib/riftmesh, and `journalctl -u riftmesh` shows the log.
Exit codes: 0 the node runs, 1 it does not")]
pub struct InstallArgs {
    /// Only write the files, below this folder, to look at them. Give it before the other options
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Options of `riftmesh node run`, except --dir and --config
    #[arg(
        allow_hyphen_values = true,
        trailing_var_arg = true,
        value_name = "NODE OPTIONS"
    )]
    options: Vec<OsString>,
}

pub fn run(args: &InstallArgs) -> anyhow::Result<()> {
    let root = args.root.as_deref().unwrap_or(Path::new("/"));
    let has_token = std::env::var(JOIN_VARIABLE).is_ok_and(|token| !token.trim().is_empty());
    let files = if !args.options.is_empty() || has_token {
        let options = with_token(&args.options, has_token)?;
        Some(ServiceFiles::from_options(&options)?)
    } else {
        files_for_joining(root)?
    };
    if let Some(root) = &args.root {
        write_files(root, files)?;
        eprint_line(&format!("wrote the files below {}", root.display()));
        return Ok(());
    }
    require_systemd()?;
    ensure!(
        files.is_none() || !has_token_variable(Path::new(VARIABLES_FILE)),
        "{JOIN_VARIABLE} in {VARIABLES_FILE} would override these options; remove it"
    );
    // A line that was pasted on the wrong machine must not take a working node down.
    ensure!(
        files.is_none() || !is_serving(),
        "a node runs here already; edit {OPTIONS_FILE} and give no options, or `riftmesh service uninstall` first"
    );
    let secret = files
        .as_ref()
        .and_then(|it| Some(it.secret.as_ref()?.0.clone()));
    write_files(Path::new("/"), files)?;
    if system("id riftmesh").is_err() {
        system(
            "useradd --system --user-group --home-dir /var/lib/riftmesh --shell /usr/sbin/nologin riftmesh",
        )?;
    }
    if system("getent group render").is_ok() {
        system("gpasswd --add riftmesh render")?;
    }
    system(&format!("chgrp riftmesh {SETTINGS} {OPTIONS_FILE}"))?;
    if let Some(secret) = secret {
        system(&format!("chown riftmesh: {secret}"))?;
    }
    // The files have their owners by now, so a run without options can go on after a failed check.
    system(&format!(
        "/proc/{}/exe node run --check --config {OPTIONS_FILE}",
        std::process::id()
    ))?;
    let config = config_file::node(Path::new(OPTIONS_FILE))?;
    let is_new = !is_founded(Path::new(SERVICE_DIR));
    for step in ["daemon-reload", "enable riftmesh", "stop riftmesh"] {
        system(&format!("systemctl {step}"))?;
    }
    // Another node's answers would pass for those of the service.
    let http = config.http;
    std::net::TcpListener::bind(http).with_context(|| {
        format!("the service cannot listen at {http}; stop what uses it, or give --http")
    })?;
    admit_caller();
    system("systemctl start riftmesh")?;
    let client = ApiClient::new(&[http.to_string()]);
    wait_until_running(&client, &config)?;
    eprint_line(&format!(
        "{} runs as a {}; `riftmesh status` shows its cluster",
        config.name, config.role
    ));
    if config.found.is_some() && is_new {
        invite(&client, Path::new(SERVICE_DIR), Invitation::Service)?;
    }
    if config.found.as_deref().is_some_and(|name| name != ALONE) {
        found_no_more(&client, Path::new(OPTIONS_FILE))?;
    }
    Ok(())
}

/// Gives a founder the options of any other voter. If it loses its disk, systemd then starts a node that asks for a
/// token, and not the founder of a second cluster.
fn found_no_more(client: &ApiClient, file: &Path) -> anyhow::Result<()> {
    let members = client.get::<Vec<MemberAnswer>>("/v1/members")?;
    let mut own = members.answer.iter().filter(|it| it.node == members.node);
    let own = own.next().context("the node does not list itself")?;
    let options = as_any_voter(read_text(file, 1 << 20)?.parse()?, &own.address);
    write_unless_same(file, options_text(&options).as_bytes(), 0o640)
}

fn as_any_voter(mut options: Table, address: &str) -> Table {
    if options.remove("found").is_some() {
        options.insert("role".to_owned(), "voter".into());
        options.insert("seeds".to_owned(), vec![address].into());
    }
    options
}

fn options_text(options: &Table) -> String {
    format!("# The keys are the options of `riftmesh node run --help`.\n{options}")
}

/// Asks for a token and adds it to the options that are there, unless the node is in a cluster or needs none.
fn files_for_joining(root: &Path) -> anyhow::Result<Option<ServiceFiles>> {
    let at = |path: &str| root.join(path.trim_start_matches('/'));
    let mut earlier = earlier_options(&at(OPTIONS_FILE))?;
    let data = at(SERVICE_DIR);
    let has_joined = is_founded(&data) || data.join(CREDENTIAL_FILE).exists();
    let needs_none = ["found", "credential", "alone"].map(|key| earlier.contains_key(key));
    if (has_joined && !earlier.is_empty())
        || needs_none.contains(&true)
        || has_token_variable(&at(VARIABLES_FILE))
    {
        return Ok(None);
    }
    // An earlier token may have expired or been spent, so a new one replaces it.
    let has_token = earlier.remove("join").is_some();
    let Some(token) = ask_for_token()? else {
        ensure!(
            has_token,
            "give --found NAME for a new cluster, or a token in {JOIN_VARIABLE} or with --join @FILE"
        );
        return Ok(None);
    };
    let mut files = ServiceFiles::from_options(&token)?;
    files.options.extend(earlier);
    Ok(Some(files))
}

fn has_token_variable(file: &Path) -> bool {
    let variables = fs::read_to_string(file).unwrap_or_default();
    variables.lines().any(|it| it.starts_with(JOIN_VARIABLE))
}

fn earlier_options(file: &Path) -> anyhow::Result<Table> {
    if !file.exists() {
        return Ok(Table::new());
    }
    let options = read_text(file, 1 << 20)?.parse().ok();
    let file = file.display();
    options.with_context(|| format!("{file} is not valid TOML; mend it, or move it away"))
}

/// Asks a person for the token, unless the options say how the node gets into a cluster.
fn with_token(options: &[OsString], has_token: bool) -> anyhow::Result<Vec<OsString>> {
    let is_enough = |word: &OsString| {
        let name = word.to_str().and_then(|word| word.split('=').next());
        name.is_some_and(|name| ENOUGH.contains(&name))
    };
    let mut options = options.to_vec();
    if !has_token && !options.iter().any(is_enough) {
        options.extend(ask_for_token()?.into_iter().flatten());
    }
    Ok(options)
}

/// Returns `--join` with the token that a person types, if there is a terminal.
fn ask_for_token() -> anyhow::Result<Option<[OsString; 2]>> {
    let token = ask_secret("Join token (not shown): ")?.filter(|token| !token.is_empty());
    Ok(token.map(|token| ["--join".into(), token.into()]))
}

fn is_answering(client: &ApiClient) -> bool {
    client.get::<CertificateAnswer>("/v1/certificate").is_ok()
}

fn is_serving() -> bool {
    let answers = |config: NodeConfig| is_answering(&ApiClient::new(&[config.http.to_string()]));
    system("systemctl is-active riftmesh").is_ok()
        && config_file::node(Path::new(OPTIONS_FILE)).is_ok_and(answers)
}

fn write_files(root: &Path, files: Option<ServiceFiles>) -> anyhow::Result<()> {
    let at = |path: &str| root.join(path.trim_start_matches('/'));
    let file = at(OPTIONS_FILE);
    if let Some(files) = files {
        let (mut options, secret) = (files.options, files.secret);
        options.extend(earlier_options(&file)?.remove_entry("task"));
        let new_secret = secret.as_ref().map_or("", |(path, _)| path.as_str());
        for earlier in ["join.token", "cluster.credential"] {
            if !new_secret.ends_with(earlier) {
                retire(&at(SETTINGS).join(earlier))?;
            }
        }
        if let Some((path, text)) = secret {
            replace(&at(&path), text.as_bytes(), 0o600)?;
        }
        replace(&file, options_text(&options).as_bytes(), 0o640)?;
        // Whatever the umask is, the service's account must get in.
        fs::set_permissions(at(SETTINGS), Permissions::from_mode(0o750))?;
    }
    let own = std::env::current_exe().context("cannot find this program's own file")?;
    let mut units = UNITS
        .into_iter()
        .map(|(name, text)| (at(UNIT_FOLDER).join(name), text));
    if own == at(PACKAGED_PROGRAM) && at(PACKAGED_UNIT).exists() {
        return units.try_for_each(|(overriding, _)| retire(&overriding));
    }
    // The service cannot see home folders, where cargo and pip put the binary.
    write_unless_same(&at(OWN_PROGRAM), &fs::read(own)?, 0o755)?;
    units.try_for_each(|(path, text)| replace(&path, text.as_bytes(), 0o644))
}

/// Renames a file that the operator may have edited, or that may be the only copy of a secret.
pub(super) fn retire(path: &Path) -> anyhow::Result<()> {
    let mut names = (1..u32::MAX).map(|number| path.with_added_extension(format!("old{number}")));
    if let Some(free) = names.find(|name| !name.exists()).filter(|_| path.exists()) {
        fs::rename(path, &free).with_context(|| format!("cannot rename {}", path.display()))?;
        // Only root may read it, because the node no longer hides it from its tasks.
        fs::set_permissions(&free, Permissions::from_mode(0o600))?;
        std::os::unix::fs::chown(&free, Some(rustix::process::geteuid().as_raw()), None)?;
        eprint_line(&format!("kept the earlier file as {}", free.display()));
    }
    Ok(())
}

fn replace(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|earlier| earlier != bytes) {
        retire(path)?;
    }
    write_unless_same(path, bytes, mode)
}

fn write_unless_same(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let write = || {
        if !fs::read(path).is_ok_and(|earlier| earlier == bytes) {
            fs::create_dir_all(path.with_file_name(""))?;
            let mut file = OutputFile::create_private(path, Replace::AnyFile)?;
            file.write_all(bytes)?;
            file.finish()?;
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

fn wait_until_running(client: &ApiClient, config: &NodeConfig) -> anyhow::Result<()> {
    let invocation = system("systemctl show --value --property=InvocationID riftmesh")?;
    let spinner = ProgressBar::new_spinner()
        .with_message("starting the node")
        .with_finish(ProgressFinish::AndClear);
    // Other voters may have yet to be installed.
    let is_ready = || match config.role {
        Role::Voter => is_answering(client),
        Role::Worker => client
            .get::<LeaderAnswer>("/v1/leader")
            .is_ok_and(|it| it.answer.confirmed),
    };
    let began = Instant::now();
    while !is_ready() {
        if began.elapsed() > READY_WITHIN || system("systemctl is-active riftmesh").is_err() {
            let log = system(&format!(
                "journalctl --output=cat --lines=8 _SYSTEMD_INVOCATION_ID={invocation}"
            ));
            bail!(
                "the service is installed, but its node is not up:\n{}\n\
                 systemd keeps trying. Run this again with other options, or `riftmesh service uninstall`.",
                log.unwrap_or_else(|error| error.to_string())
            );
        }
        spinner.tick();
        std::thread::park_timeout(Duration::from_millis(200));
    }
    Ok(())
}

/// Adds the caller of `sudo` to the group `riftmesh`. Call it before the service starts.
fn admit_caller() {
    let user = std::env::var("SUDO_USER").ok();
    let id = std::env::var("SUDO_UID").ok();
    let (Some(user), Some(Ok(id @ 1..))) = (user, id.map(|id| id.parse())) else {
        return;
    };
    eprint_line(&match admit(&user, id) {
        Ok(()) => format!("{user} is in the group riftmesh, whose members administer this node"),
        Err(error) => format!("{user} needs sudo for the node's commands: {error:#}"),
    });
}

fn admit(user: &str, id: u32) -> anyhow::Result<()> {
    system(&format!("gpasswd --add {user} riftmesh"))?;
    // A group counts from the next login. An access list covers the open shells, and ends with the next boot.
    DirBuilder::new()
        .recursive(true)
        .mode(0o750)
        .create(SERVICE_KEYS)?;
    system(&format!("chown riftmesh: {SERVICE_KEYS}"))?;
    for name in ["system.posix_acl_access", "system.posix_acl_default"] {
        setxattr(SERVICE_KEYS, name, &access_list(id), XattrFlags::empty())
            .context("the group riftmesh counts only from the next login")?;
    }
    Ok(())
}

/// Returns `u::rwx,u:ID:r-x,g::r-x,m::r-x,o::---` as Linux stores it. Not every system has `setfacl`.
fn access_list(id: u32) -> Vec<u8> {
    const VERSION: u32 = 2;
    const NO_ID: u32 = u32::MAX;
    let entries: [(u16, u16, u32); 5] = [
        (0x01, 7, NO_ID),
        (0x02, 5, id),
        (0x04, 5, NO_ID),
        (0x10, 5, NO_ID),
        (0x20, 0, NO_ID),
    ];
    let mut bytes = VERSION.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(rights.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    bytes
}

struct ServiceFiles {
    /// The keys of `node.toml`.
    pub options: Table,
    /// The path and the text of the token or the credential.
    pub secret: Option<(String, Zeroizing<String>)>,
}

impl ServiceFiles {
    /// Checks the options as `node run` does. A wrong command line is a [`clap::Error`].
    pub fn from_options(typed: &[OsString]) -> anyhow::Result<Self> {
        let command = RunArgs::command_named("riftmesh service install");
        let words = [&[command.get_name().into()], typed].concat();
        let matches = command
            .clone()
            .try_get_matches_from(normalize_lists(&command, words))?;
        let mut options = Table::new();
        for option in command.get_arguments() {
            let id = option.get_id().as_str();
            let key = option.get_long().unwrap_or_default();
            if matches.value_source(id) != Some(ValueSource::CommandLine)
                || ["join", "credential"].contains(&key)
            {
                continue;
            }
            ensure!(
                !option.is_hide_set() && key != "check",
                "--{key} is not for a service"
            );
            let not_text = || format!("--{key} is not UTF-8");
            let text = |value: &OsStr| value.to_str().map(Value::from).with_context(not_text);
            let mut values = matches.get_raw(id).into_iter().flatten().map(text);
            let value = match (key, option.get_action(), matches.try_get_one::<PathBuf>(id)) {
                ("dir", ..) => bail!(
                    "--dir: the service keeps its data in {SERVICE_DIR}; mount another disk at /var/lib/riftmesh"
                ),
                ("config", ..) => {
                    bail!("--config: copy the file to {SETTINGS}/node.toml, and give no options")
                }
                (_, ArgAction::SetTrue, _) => true.into(),
                (_, ArgAction::Append, _) => Value::Array(values.collect::<Result<_, _>>()?),
                (_, _, Ok(Some(path))) => text(absolute(path)?.as_os_str())?,
                _ => values
                    .next()
                    .with_context(|| format!("--{key} has no value"))??,
            };
            options.insert(key.to_owned(), value);
        }
        let (config, _) = RunArgs::from_arg_matches(&matches)?.check()?;
        let mut secret = None;
        if let Some(token) = config.join {
            let path = format!("{SETTINGS}/join.token");
            options.insert("join".to_owned(), format!("@{path}").into());
            secret = Some((path, token.to_text()));
        } else if let Some(given) = config.credential {
            let path = format!("{SETTINGS}/cluster.credential");
            options.insert("credential".to_owned(), path.clone().into());
            let authority = ClusterAuthority::read(&given).context("--credential")?;
            secret = Some((path, authority.to_pem().into()));
        }
        Ok(Self { options, secret })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_starts_again_as_any_voter() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.toml");
        let founder = "found = 'lab'\nname = 'a'".parse().unwrap();
        let options = as_any_voter(founder, "10.0.0.1:7700");
        fs::write(&file, options_text(&options)).unwrap();
        let config = config_file::node(&file).unwrap();
        assert_eq!((config.found, config.bootstrap_expect), (None, None));
        assert_eq!((config.role, &*config.name), (Role::Voter, "a"));
    }
}
