//! Option values that are a secret or `@FILE`.

use std::ffi::OsStr;
use std::fmt;
use std::io::{IsTerminal, stderr, stdin};
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command, Error};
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
