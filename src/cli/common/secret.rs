//! Secrets: option values that are one or `@FILE`, and the cluster's credential on this machine.

use std::ffi::OsStr;
use std::fmt;
use std::io::{IsTerminal, stderr, stdin};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::bail;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command, Error};
use riftmesh_base::BlobHash;
use riftmesh_node::trust::CREDENTIAL_FILES;
use riftmesh_transport::ClusterAuthority;
use riftmesh_userio::text::{named_file, read_ascii};
use zeroize::Zeroizing;

/// Far more than any key or token.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A value that may be a secret, or the file that holds one. `Debug` shows neither.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretOrFile {
    Text(String),
    /// The path after `@`. The file is not read yet, because a pipe can be read only once.
    File(PathBuf),
}

impl fmt::Debug for SecretOrFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(not shown)")
    }
}

impl SecretOrFile {
    pub fn into_file(self) -> Option<PathBuf> {
        match self {
            Self::Text(_) => None,
            Self::File(path) => Some(path),
        }
    }

    pub fn new(value: &OsStr) -> Result<Self, String> {
        match (named_file(value)?, value.to_str()) {
            (Some(path), _) => Ok(Self::File(path)),
            (None, Some(text)) => Ok(Self::Text(text.to_owned())),
            (None, None) => Err("the value is not UTF-8 text".to_owned()),
        }
    }

    /// Parses the text, or the contents of the file. An error names the file.
    pub fn parse<T: FromStr<Err: fmt::Display>>(&self) -> Result<T, String> {
        self.parse_with(|text| text.parse().map_err(|error: T::Err| error.to_string()))
    }

    pub fn parse_with<T>(&self, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, String> {
        match self {
            Self::Text(text) => parse(text).map_err(|error| format!("{error}, or @FILE")),
            Self::File(path) => {
                let text = read_ascii(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
                parse(&Zeroizing::new(text)).map_err(|error| format!("{}: {error}", path.display()))
            }
        }
    }
}

/// Asks a person for a secret without showing it. Returns `None` if there is no terminal.
pub fn ask_secret(prompt: &str) -> std::io::Result<Option<String>> {
    if !(stdin().is_terminal() && stderr().is_terminal()) {
        return Ok(None);
    }
    let terminal = console::Term::stderr();
    terminal.write_str(prompt)?;
    Ok(Some(terminal.read_secure_line()?.trim().to_owned()))
}

/// Parses the option with this name without quoting its value in errors, as clap's own parsers would.
#[derive(Debug, Clone, Copy)]
pub struct SecretParser(pub &'static str);

impl SecretParser {
    pub fn error(self, command: &Command, wrong: &str) -> Error {
        let text = format!("{}: {wrong}", self.0);
        command.clone().error(ErrorKind::ValueValidation, text)
    }
}

impl TypedValueParser for SecretParser {
    type Value = SecretOrFile;

    fn parse_ref(
        &self,
        command: &Command,
        _arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<SecretOrFile, Error> {
        SecretOrFile::new(value).map_err(|wrong| self.error(command, &wrong))
    }
}

pub const SERVICE_DIR: &str = "/var/lib/riftmesh/node";
const USUAL_FOLDERS: [&str; 5] = [
    ".",
    "riftmesh-node",
    "riftmesh-data",
    SERVICE_DIR,
    "/etc/riftmesh",
];

#[derive(Debug, Clone, Args)]
pub struct CredentialArgs {
    /// The cluster's credential, or the data directory of a voter that has it. Default: those of the service, and of a
    /// node in this folder
    #[arg(long, value_name = "PATH")]
    pub credential: Option<PathBuf>,
}

impl CredentialArgs {
    pub fn read(&self, authority: BlobHash) -> anyhow::Result<ClusterAuthority> {
        let within = |folder: &Path| {
            let files = CREDENTIAL_FILES.map(|name| folder.join(name));
            files.into_iter().filter(|file| file.exists())
        };
        let usual = USUAL_FOLDERS.map(Path::new);
        let files: Vec<_> = match &self.credential {
            Some(folder) if folder.is_dir() => within(folder).collect(),
            Some(file) => vec![file.clone()],
            None => usual.into_iter().flat_map(within).collect(),
        };
        let mut others = String::new();
        for file in files {
            let name = file.display();
            others += &match ClusterAuthority::read(&file) {
                Ok(found) if found.fingerprint() == authority => return Ok(found),
                Ok(_) => format!("\n  {name} is of another cluster, or older than a rotation"),
                Err(error) => format!("\n  {error}"),
            };
        }
        bail!(
            "this needs the cluster's credential: run it with sudo on a voter's machine, or give --credential{others}"
        )
    }
}
