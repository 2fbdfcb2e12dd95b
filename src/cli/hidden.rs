//! Takes secrets out of the process's arguments, which every user of the machine can read.
//!
//! The process executes itself again, with the secrets in its environment. That is private to its own user.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;
use riftmesh_api::client::LOGIN_PREFIX;
use riftmesh_api::keys::KEY_PREFIX;
use riftmesh_node::runtime::config::JOIN_VARIABLE;
use riftmesh_node::runtime::executable;

/// Stands for a secret. The variable [`variable`] of its position holds it.
const PLACEHOLDER: &str = "(hidden)";
/// The options whose addresses may hold a password or be one.
const ADDRESS_OPTIONS: [&str; 2] = ["--mqtt", "--webhook"];
const JOIN_OPTION: &str = "--join";

fn variable(position: usize) -> String {
    format!("RIFTMESH_ARGUMENT_{position}")
}

/// Returns a command line without secrets, and the variables that hold them.
fn without_secrets(typed: &[OsString]) -> (Vec<OsString>, Vec<(String, OsString)>) {
    let is_node = [["node", "run"], ["service", "install"]]
        .iter()
        .any(|command| typed.iter().skip(1).take(2).eq(command));
    let (mut words, mut variables, mut before) = (Vec::new(), Vec::new(), "");
    for word in typed {
        let text = word.to_str().unwrap_or_default();
        let joined = text.split_once('=').filter(|_| text.starts_with("--"));
        let (option, value) = joined.unwrap_or((before, text));
        before = text;
        let is_literal =
            !value.trim().is_empty() && !value.starts_with(['@', '-']) && value != PLACEHOLDER;
        let is_key = value.contains(KEY_PREFIX) || value.contains(LOGIN_PREFIX);
        if is_literal && is_node && option == JOIN_OPTION {
            // A rollout passes the arguments on to any build, and all of them read this variable.
            words.truncate(words.len() - usize::from(joined.is_none()));
            variables.push((JOIN_VARIABLE.to_owned(), value.into()));
        } else if is_literal && (ADDRESS_OPTIONS.contains(&option) || (!is_node && is_key)) {
            variables.push((variable(words.len()), word.clone()));
            words.push(PLACEHOLDER.into());
        } else {
            words.push(word.clone());
        }
    }
    (words, variables)
}

/// Returns the arguments as they were typed, in a process whose own arguments hold no secret.
pub fn arguments() -> anyhow::Result<Vec<OsString>> {
    let typed: Vec<_> = std::env::args_os().collect();
    let (words, variables) = without_secrets(&typed);
    if let Some((name, rest)) = words.split_first().filter(|_| !variables.is_empty()) {
        let mut command = Command::new(executable::running());
        let error = command.arg0(name).args(rest).envs(variables).exec();
        return Err(error).context("cannot hide a secret from the process list; give it as @FILE");
    }
    let restored = typed.into_iter().enumerate().map(|(position, word)| {
        let secret = std::env::var_os(variable(position));
        secret.filter(|_| word == PLACEHOLDER).unwrap_or(word)
    });
    Ok(restored.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hide(line: &str) -> (String, String) {
        let (words, variables) =
            without_secrets(&Vec::from_iter(line.split(' ').map(OsString::from)));
        let (_, again) = without_secrets(&words);
        assert!(again.is_empty(), "it would execute itself for ever");
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| format!("{name}={}", value.display()));
        let words = words.join(std::ffi::OsStr::new(" "));
        (
            Vec::from_iter(variables).join(" "),
            words.display().to_string(),
        )
    }

    #[test]
    fn a_token_moves_into_its_variable() {
        for line in [
            "r node run --join T --slots 1",
            "r node run --slots 1 --join=T",
        ] {
            assert_eq!(
                hide(line),
                ("RIFTMESH_JOIN=T".into(), "r node run --slots 1".into())
            );
        }
    }

    #[test]
    fn keys_and_addresses_leave_a_placeholder() {
        let (variables, words) = hide("r events publish --key=rmk_1 --webhook https://a/b");
        assert_eq!(words, "r events publish (hidden) --webhook (hidden)");
        assert_eq!(hide("r login riftmesh-login-A").1, "r login (hidden)");
        assert_eq!(
            variables,
            "RIFTMESH_ARGUMENT_3=--key=rmk_1 RIFTMESH_ARGUMENT_5=https://a/b"
        );
    }

    #[test]
    fn names_of_files_stay() {
        for line in [
            "r node run --join @token",
            "r status --key @rmk_1",
            "r node run --join --check",
        ] {
            assert_eq!(hide(line), (String::new(), line.to_owned()));
        }
    }
}
