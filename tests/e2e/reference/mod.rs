//! Keeps the generated pages of `docs/reference` current. Run with `RIFTMESH_BLESS=1` to rewrite them.

mod commands;
mod metrics;
mod page;
mod settings;
mod sources;

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_api::problem::ProblemKind;
use serde_json::Value;

pub use self::metrics::check_rare_metrics;
use self::page::{Page, code, prose, table};
use crate::machine::{Machine, wait};
use crate::serve::server::ServeProcess;

#[test]
fn commands_are_current() {
    Page::read("commands").assert_current(&commands::render());
}

#[test]
fn settings_are_current() {
    Page::read("settings").assert_current(&settings::render());
}

/// This is one test, so that the pages share a node. The node has no slots, and so runs no jobs.
#[test]
fn pages_of_a_running_node_are_current() {
    let node = Machine::founder("");
    let serve = ServeProcess::start(&["heuristic"]);

    Page::read("routes").assert_current(&routes(&node, &serve));
    Page::read("metrics").assert_current(&metrics::render(&node, &serve));
}

/// The source gives the names, and the page keeps their meanings.
#[test]
fn variables_are_current() {
    const PREFIX: &str = "RIFTMESH_";
    let page = Page::read("variables");
    let source = sources::product();
    let words = source.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let names: BTreeSet<_> = words
        .filter(|word| word.starts_with(PREFIX) && *word != PREFIX)
        .collect();
    let rows = names.iter().map(|name| [code(name), page.last_cell(name)]);
    page.assert_current(&table(["Variable", "Meaning"], rows));
    for name in names {
        let meaning = page.last_cell(name);
        assert!(!meaning.is_empty(), "write into the page what {name} does");
    }
}

/// The API gives the codes, and the page keeps their thresholds.
#[test]
fn problem_codes_are_current() {
    let page = Page::read("problems");
    let schema = schemars::schema_for!(ProblemKind).to_value();
    let variants = schema["oneOf"].as_array().unwrap();
    let rows = ProblemKind::ALL.map(|problem| {
        let name = problem.name();
        let variant = variants.iter().find(|variant| variant["const"] == name);
        [
            code(name),
            problem.severity().name().to_owned(),
            prose(variant.expect(name)["description"].as_str().unwrap()),
            page.last_cell(name),
        ]
    });
    page.assert_current(&table(["Code", "Severity", "Meaning", "Threshold"], rows));
}

fn routes(node: &Machine, serve: &ServeProcess) -> String {
    const DESCRIPTION: &str = "/v1/openapi.json";
    const HEADER: [&str; 4] = ["Method", "Path", "Scope", "Summary"];
    let of_node = wait("the description", &[node], || node.text(DESCRIPTION));
    let mut text = "## A node\n\n".to_owned();
    for (tag, rows) in operations_by_tag(&of_node.parse().unwrap()) {
        text += &format!("### {tag}\n\n{}", table(HEADER, rows));
    }
    let of_serve = operations_by_tag(&serve.get(DESCRIPTION).json(200));
    text + "## riftmesh serve\n\n" + &table(HEADER, of_serve.into_values().flatten())
}

fn operations_by_tag(description: &Value) -> BTreeMap<String, Vec<[String; 4]>> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut tags = BTreeMap::<_, Vec<_>>::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            tags.entry(text(&operation["tags"][0])).or_default().push([
                method.to_uppercase(),
                code(path),
                text(&operation["x-scope"]),
                prose(&text(&operation["summary"])),
            ]);
        }
    }
    for rows in tags.values_mut() {
        rows.sort_by_key(|[method, path, ..]| (path.replace('`', ""), method.clone()));
    }
    tags
}
