//! Bans certain identifiers and leftover markers, and suggests replacements.

use super::Finding;
use super::tokens::{find, pattern};
use super::tree::{SourceFile, SourceTree};

/// Token sequences that must not occur in product code.
struct Ban {
    codes: &'static [&'static str],
    /// The reason for the ban, and the replacement.
    instead: &'static str,
    /// Path prefixes it applies to; empty for all.
    within: &'static [&'static str],
    /// Path prefixes it does not apply to.
    except: &'static [&'static str],
}

const EVERYWHERE: &[&str] = &[];
/// Code that must be deterministic.
const PURE: &[&str] = &[
    "game/rules/src/",
    "game/search/src/",
    "game/play/src/",
    "game/site/src/",
    "cluster/statemachine/src/",
    "membership/src/agent",
];
const REPLICATED: &[&str] = &["cluster/statemachine/src/"];

/// The crates that take their settings as arguments.
const CONFIGURED: &[&str] = &[
    "cluster/base/",
    "game/rules/src/",
    "game/search/src/",
    "game/learning/src/",
    "cluster/statemachine/src/",
    "storage/src/",
    "cluster/transport/src/",
    "membership/src/",
    "raft/src/",
];

const fn ban(
    within: &'static [&'static str],
    codes: &'static [&'static str],
    instead: &'static str,
) -> Ban {
    Ban {
        codes,
        instead,
        within,
        except: &[],
    }
}

const HASHED: &str = "its order differs between voters; use a BTreeMap or BTreeSet";
const FLOAT: &str = "rounding may differ between voters; use integers (milli-Elo, per mille)";
const UNBOUNDED: &str =
    "an unbounded queue hides overload until memory ends; use a bounded channel";
const CLOCK: &str = "take a Millis or a Clock as an argument";
const ENTROPY: &str = "take a Seed or a generator as an argument";
const LAZY: &str = "pass state by argument, or use std's LazyLock for constant tables";
const SETTINGS: &str = "settings come from the configuration, which alone reads the environment";

/// Clippy denies more: see `Cargo.toml` and `clippy.toml`.
const BANS: &[Ban] = &[
    ban(
        EVERYWHERE,
        &["unbounded_channel", "mpsc::unbounded", "flume::unbounded"],
        UNBOUNDED,
    ),
    ban(
        EVERYWHERE,
        &["std::sync::mpsc::channel", "mpsc::channel()"],
        UNBOUNDED,
    ),
    ban(EVERYWHERE, &["static mut"], "pass state by argument"),
    ban(EVERYWHERE, &["lazy_static!"], LAZY),
    ban(EVERYWHERE, &["thread_rng"], ENTROPY),
    ban(CONFIGURED, &["env::var"], SETTINGS),
    ban(PURE, &["Instant::now"], CLOCK),
    ban(
        PURE,
        &["rand::rng()", "rand::random", "from_os_rng"],
        ENTROPY,
    ),
    ban(
        PURE,
        &["std::fs"],
        "a pure crate does no I/O; return the bytes",
    ),
    ban(PURE, &["std::net::TcpStream"], "a pure crate does no I/O"),
    ban(PURE, &["std::thread"], "a pure crate starts no threads"),
    ban(REPLICATED, &["HashMap", "HashSet"], HASHED),
    ban(REPLICATED, &["f32", "f64"], FLOAT),
    Ban {
        codes: &["BASE_LEVEL", "has_level_9", "OLDEST_RUNNING_LEVEL"],
        instead: "no cluster runs below level 9; older levels are only replayed and raised",
        within: EVERYWHERE,
        except: &[
            "cluster/statemachine/src/",
            "cluster/node/src/voter/old_levels.rs",
            "tests/src/operator.rs",
        ],
    },
];

fn banned() -> impl Iterator<Item = (&'static Ban, &'static str)> {
    BANS.iter()
        .flat_map(|ban| ban.codes.iter().map(move |code| (ban, *code)))
}

/// Markers of unfinished work, split in two so that this file does not match them.
const REMINDERS: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("X", "XX"),
];

impl Ban {
    fn covers(&self, file: &SourceFile) -> bool {
        let under = |paths: &[&str]| paths.iter().any(|path| file.path.starts_with(path));
        !file.is_test() && (self.within.is_empty() || under(self.within)) && !under(self.except)
    }
}

/// Reports banned identifiers in non-test code.
pub fn banned_code(tree: &SourceTree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (ban, code) in banned() {
        let (tokens, message) = (pattern(code), format!("`{code}`: {}", ban.instead));
        for file in tree.rust().filter(|file| ban.covers(file)) {
            let lines = find(&file.tokens, &tokens);
            findings.extend(lines.map(|line| Finding::error(&file.path, line, &message)));
        }
    }
    findings
}

/// Reports markers of unfinished work in sources and documents, and ignored tests.
pub fn banned_text(tree: &SourceTree) -> Vec<Finding> {
    let is_checked = |path: &str| {
        [".rs", ".md", ".toml"]
            .iter()
            .any(|end| path.ends_with(end))
    };
    let files = tree.files.iter().filter(|file| is_checked(&file.path));
    let findings =
        files.flat_map(|file| file.check_lines(|line| text_finding(line, file.is_rust())));
    findings.collect()
}

fn text_finding(line: &str, rust: bool) -> Option<String> {
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    if let Some(word) = words.find(|word| REMINDERS.contains(word)) {
        return Some(format!("leftover `{word}`: do it now, or open an issue"));
    }
    // Read as text, because the tokens of test modules are left out.
    let line = line.trim_start();
    // `.ci/run` runs such a test wherever its need is met.
    let names_need = line.starts_with("#[ignore = \"needs ");
    let ignored = rust && line.starts_with("#[ignore") && !names_need;
    ignored
        .then(|| "ignore a test only for something that a machine may lack, with the reason \"needs ...\"".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ban_fires() {
        for (ban, code) in banned() {
            let folder = ban.within.first().unwrap_or(&"src/").trim_end_matches('/');
            let tree = SourceTree::of(&[(&format!("{folder}/a.rs"), &format!("\n{code}"))]);
            let hits = banned_code(&tree);
            let is_hit = |hit: &Finding| hit.line == 2 && hit.message.contains(code);
            assert!(hits.iter().any(is_hit), "`{code}` was not found");
        }
    }

    /// Excepted paths, test files and bounded channels are not reported.
    #[test]
    fn exceptions_hold() {
        let tree = SourceTree::of(&[
            ("tests/src/operator.rs", "fn f() { BASE_LEVEL }"),
            (
                "game/learning/src/a.rs",
                "fn f(x: f32) { mpsc::channel(16) }",
            ),
            ("storage/src/crash_tests.rs", "fn f() { env::var() }"),
        ]);
        assert_eq!(banned_code(&tree), []);
    }

    /// The attribute is found even inside a test module, which the tokeniser skips.
    #[test]
    fn ignored_tests_are_found() {
        let source = "#[cfg(test)]\nmod tests {\n    #[ignore = \"slow\"]\n    fn f() {}\n}";
        let findings = banned_text(&SourceTree::of(&[("src/a.rs", source)]));
        assert_eq!(findings.iter().map(|f| f.line).collect::<Vec<_>>(), [3]);
        let needs_data = "    #[ignore = \"needs ../shared/games\"]";
        assert_eq!(text_finding(needs_data, true), None);
    }

    /// Markers match only as whole words.
    #[test]
    fn reminders_are_found() {
        let text = format!("// fine\n// {}: later", REMINDERS[0]);
        let findings = banned_text(&SourceTree::of(&[
            ("src/a.rs", &text),
            ("src/b.rs", "// todos are words"),
        ]));
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].line, 2);
    }
}
