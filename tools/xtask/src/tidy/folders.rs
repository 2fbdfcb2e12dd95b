//! Checks that the top-level modules of a crate import one way.
//!
//! The check reads paths, so it does not see a method or a field that another module adds to a shared type.

use std::collections::BTreeMap;

use super::Finding;
use super::tokens::SourceToken;
use super::tree::{SourceFile, SourceTree};

/// The order of a crate's top-level modules.
struct Layers {
    /// The folder of the crate's `lib.rs`.
    source: &'static str,
    /// The layers, lowest first, with spaces between the modules of one layer. A module may name those of its own
    /// layer and of earlier ones, so one module per layer leaves no room for a circle.
    order: &'static [&'static str],
    /// True if every module must have a layer. Otherwise the others may name, and be named by, any module.
    is_complete: bool,
}

const CRATES: &[Layers] = &[
    // The modules at the top define the commands and the state of all three, so they have no layer.
    Layers {
        source: "cluster/statemachine/src/",
        order: &["cluster files queue", "learning"],
        is_complete: false,
    },
    Layers {
        source: "game/learning/src/",
        order: &[
            "decision",
            "encode",
            "net",
            "games",
            "step",
            "cpu_train",
            "reference",
            "device",
            "players",
            "selfplay",
            "train",
            "matches",
            "export",
            "onnx",
            "measure",
        ],
        is_complete: true,
    },
    Layers {
        source: "cluster/node/src/",
        order: &[
            "runtime",
            "peers",
            "trust",
            "files",
            "cluster",
            "jobs",
            "worker",
            "monitoring",
            "queries",
            "voter",
            "http",
            "workload",
            "compose",
        ],
        is_complete: true,
    },
];

/// Reports product code that names a module of a later layer, and rows of [`CRATES`] that are out of date.
pub fn module_layers(tree: &SourceTree) -> Vec<Finding> {
    let findings = CRATES.iter().flat_map(|layers| layers.check(tree));
    findings.collect()
}

impl Layers {
    fn of(&self, module: &str) -> Option<usize> {
        let mut order = self.order.iter();
        order.position(|layer| layer.split(' ').any(|name| name == module))
    }

    fn check(&self, tree: &SourceTree) -> Vec<Finding> {
        let root = format!("{}lib.rs", self.source);
        let lib = tree.rust().find(|file| file.path == root);
        let exports = lib.map_or_default(|lib| exports(&lib.tokens));
        let modules = self.product_modules(tree);
        let mut findings = self.check_row(&root, &modules);
        if let Some(module) = exports.get("*") {
            let message = format!("a glob hides what comes from `{module}`; list the names");
            findings.push(Finding::error(&root, 0, message));
        }
        for (module, file) in &modules {
            let Some(own) = self.of(module[0]) else {
                continue;
            };
            for name in root_names(&file.tokens, module.len()) {
                let text = name.text.as_str();
                let target = exports.get(text).copied().unwrap_or(text);
                let message = if text == "*" {
                    "a glob of the crate's root hides what it imports; list the names".to_owned()
                } else if self.of(target).is_some_and(|layer| layer > own) {
                    format!(
                        "`{}` may not use `{target}`; move what both need to an earlier layer, see tools/xtask/src/tidy/folders.rs",
                        module[0]
                    )
                } else {
                    continue;
                };
                findings.push(Finding::error(&file.path, name.line, message));
            }
        }
        findings
    }

    /// Reports listed modules that do not exist, and modules that must be listed but are not.
    fn check_row(&self, root: &str, modules: &[(Vec<&str>, &SourceFile)]) -> Vec<Finding> {
        let listed = self.order.iter().flat_map(|layer| layer.split(' '));
        let gone = listed.filter(|name| modules.iter().all(|(module, _)| module[0] != *name));
        let gone = gone.map(|name| format!("`{name}` has a layer but no file"));
        let tops = modules.iter().filter(|(module, _)| module.len() == 1);
        let free = tops.filter(|(module, _)| self.is_complete && self.of(module[0]).is_none());
        let free = free.map(|(module, _)| format!("`{}` has no layer", module[0]));
        let report = |problem| {
            let message = format!("{problem}; update tools/xtask/src/tidy/folders.rs");
            Finding::error(root, 0, message)
        };
        gone.chain(free).map(report).collect()
    }

    /// Returns the files below the crate's root that are not only for tests, each with the path of its module.
    fn product_modules<'a>(&self, tree: &'a SourceTree) -> Vec<(Vec<&'a str>, &'a SourceFile)> {
        let modules = tree.rust().filter_map(|file| {
            let path = file.path.strip_prefix(self.source)?.strip_suffix(".rs")?;
            let names = path.split('/').filter(|name| *name != "mod");
            let is_root = ["lib", "main"].contains(&path);
            Some((names.filter(|_| !is_root).collect::<Vec<_>>(), file))
        });
        let mut modules: Vec<_> = modules.collect();
        let mut for_tests = Vec::new();
        for (module, file) in &modules {
            for at in 0..file.tokens.len() {
                if let Some([keyword, name, ..]) = test_item(&file.tokens[at..])
                    && keyword.text == "mod"
                {
                    for_tests.push([module.as_slice(), &[name.text.as_str()]].concat());
                }
            }
        }
        modules.retain(|(module, file)| {
            let is_for_tests = for_tests.iter().any(|test| module.starts_with(test));
            !(module.is_empty() || is_for_tests || file.is_test())
        });
        modules
    }
}

fn starts_with(tokens: &[SourceToken], texts: &[&str]) -> bool {
    let first = tokens.iter().take(texts.len());
    first
        .map(|token| token.text.as_str())
        .eq(texts.iter().copied())
}

/// Returns the tokens from the `mod` or `use` on, if `tokens` start with such an item under `#[cfg(test)]`.
fn test_item(tokens: &[SourceToken]) -> Option<&[SourceToken]> {
    let attribute = ["#", "[", "cfg", "(", "test", ")", "]"];
    if !starts_with(tokens, &attribute) {
        return None;
    }
    let item = &tokens[attribute.len()..];
    let visibility = ["pub", "(", "crate", "super", ")"];
    let start = item
        .iter()
        .position(|token| !visibility.contains(&token.text.as_str()))?;
    let item = &item[start..];
    ["mod", "use"]
        .contains(&item[0].text.as_str())
        .then_some(item)
}

/// Maps each name that `lib.rs` imports to the first module of its path. A glob has the name `*`.
fn exports(tokens: &[SourceToken]) -> BTreeMap<&str, &str> {
    let mut exports = BTreeMap::new();
    for at in (0..tokens.len()).filter(|at| tokens[*at].text == "use") {
        let end = tokens[at..].iter().position(|token| token.text == ";");
        let texts = tokens[at + 1..=at + end.unwrap_or(0)]
            .iter()
            .map(|token| token.text.as_str());
        let texts: Vec<_> = texts
            .filter(|text| !["crate", "self", ":"].contains(text))
            .collect();
        let (mut depth, mut module) = (0, None);
        for pair in texts.windows(2) {
            match pair[0] {
                // The braces around several modules do not count, so a comma in them starts a new path.
                "{" => depth += usize::from(module.is_some()),
                "}" => depth = depth.saturating_sub(1),
                "," if depth == 0 => module = None,
                "," => {}
                name => {
                    let module = *module.get_or_insert(name);
                    if [",", "}", ";"].contains(&pair[1]) {
                        exports.insert(name, module);
                    }
                }
            }
        }
    }
    exports
}

/// Returns the first name of every path that starts at the crate's root, in a file that is `depth` modules below it.
fn root_names(tokens: &[SourceToken], depth: usize) -> Vec<&SourceToken> {
    let mut names = Vec::new();
    // Each open brace is true if it belongs to an inline module.
    let mut braces = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        let rest = &tokens[at..];
        let steps = rest
            .chunks(3)
            .take_while(|step| starts_with(step, &["super", ":", ":"]))
            .count();
        let depth = depth + braces.iter().filter(|is_module| **is_module).count();
        if starts_with(rest, &["crate", ":", ":"]) {
            names.extend(first_names(&rest[3..]));
        } else if steps == depth {
            names.extend(first_names(&rest[3 * steps..]));
        } else if rest[0].text == "{" {
            braces.push(at >= 2 && tokens[at - 2].text == "mod");
        } else if rest[0].text == "}" {
            braces.pop();
        } else if test_item(rest).is_some_and(|item| item[0].text == "use") {
            at += rest.iter().position(|token| token.text == ";").unwrap_or(0);
        }
        at += 1;
    }
    names
}

/// Returns the first name of a path, or of each path of a group in braces.
fn first_names(path: &[SourceToken]) -> Vec<&SourceToken> {
    if !starts_with(path, &["{"]) {
        return path.iter().take(1).collect();
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for pair in path.windows(2) {
        match pair[0].text.as_str() {
            "{" => depth += 1,
            "}" if depth == 1 => break,
            "}" => depth -= 1,
            _ => {}
        }
        if depth == 1 && ["{", ","].contains(&pair[0].text.as_str()) {
            names.push(&pair[1]);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIB: &str =
        "pub use high::{deep::Thing, other as renamed};\npub use crate::{low::Low, high::Grouped};";

    /// Checks a crate with the modules `low`, `peer`, `high` and `free`, and returns the places of the findings.
    fn places(files: &[(&str, &str)], is_complete: bool) -> Vec<String> {
        let layers = Layers {
            source: "x/",
            order: &["low peer", "high"],
            is_complete,
        };
        let mut all = BTreeMap::from([
            ("x/lib.rs", LIB),
            ("x/low/mod.rs", "use crate::{Low, free, peer};"),
            ("x/peer.rs", "use super::low;"),
            ("x/high.rs", "use crate::low::Low;"),
            ("x/free.rs", "use crate::high;"),
        ]);
        all.extend(files.iter().copied());
        let findings = layers.check(&SourceTree::of(&Vec::from_iter(all)));
        let place = |finding: &Finding| format!("{}:{}", finding.path, finding.line);
        findings.iter().map(place).collect()
    }

    #[test]
    fn every_way_to_name_a_later_layer_is_found() {
        for code in [
            "use crate::high::Thing;",
            "fn f() { crate::high::g() }",
            "use crate::{low::{a, b}, high::Thing};",
            "use super::super::high;",
            "mod inner { use super::super::super::high; }",
            "use crate::Thing;",
            "use crate::renamed::Part;",
            "use crate::Grouped;",
            "use crate::*;",
            "#[cfg(test)] mod tests {} use crate::high;",
        ] {
            let found = places(&[("x/low/a.rs", code)], false);
            assert_eq!(found, ["x/low/a.rs:1"], "{code}");
        }
        let found = places(&[("x/low/mod.rs", "\nuse super::high;")], false);
        assert_eq!(found, ["x/low/mod.rs:2"]);
    }

    #[test]
    fn other_uses_of_the_name_are_allowed() {
        for code in [
            "use super::high;",
            "use super::*;",
            "mod inner { use super::super::high; }",
            "use crate::peer::{high, Thing};",
            "use crate::{peer::{a, high}};",
            "/// See [`crate::high`].\nfn f() {}",
        ] {
            assert_eq!(places(&[("x/low/a.rs", code)], false), [""; 0], "{code}");
        }
    }

    #[test]
    fn test_code_may_name_any_layer() {
        let upward = "use crate::high;";
        let module = "#[cfg(test)]\npub(crate) mod world;\n#[cfg(test)]\nuse crate::high;\n\
                      #[cfg(test)]\nmod checks { use crate::high; }";
        let files = [
            ("x/low/mod.rs", module),
            ("x/low/world.rs", upward),
            ("x/low/world/part.rs", upward),
            ("x/low/a_tests.rs", upward),
        ];
        assert_eq!(places(&files, false), [""; 0]);
    }

    #[test]
    fn a_row_that_misses_or_invents_a_module_is_found() {
        assert_eq!(places(&[], true), ["x/lib.rs:0"]);
        let without_high = ("x/lib.rs", "#[cfg(test)]\nmod high;");
        assert_eq!(places(&[without_high], false), ["x/lib.rs:0"]);
    }

    #[test]
    fn a_glob_in_the_root_is_found() {
        let lib = ("x/lib.rs", "pub use high::*;");
        assert_eq!(places(&[lib], false), ["x/lib.rs:0"]);
    }
}
