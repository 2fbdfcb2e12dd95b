//! Renders the metrics. The source names them all, and scrapes give their types and labels.

use std::collections::BTreeMap;

use super::page::{code, prose, table};
use super::sources;
use crate::MINUTE;
use crate::cluster::Cluster;
use crate::machine::{Machine, wait};
use crate::serve::server::ServeProcess;

/// The metrics that an idle node may lack, with their labels. A scrape leaves out a metric without samples.
const RARE: &[(&str, &[&str])] = &[
    ("riftmesh_api_certificate_expiry_timestamp_seconds", &[]),
    ("riftmesh_champion_elo", &["configuration"]),
    ("riftmesh_champion_error_elo", &["configuration"]),
    ("riftmesh_champion_number", &["configuration"]),
    ("riftmesh_device_batches_total", &["device"]),
    ("riftmesh_device_busy_seconds_total", &["device"]),
    ("riftmesh_device_padded_positions_total", &["device"]),
    ("riftmesh_device_positions_total", &["device"]),
    ("riftmesh_device_trained_rows_total", &["device"]),
    ("riftmesh_games_total", &["configuration"]),
    ("riftmesh_gpu_busy_ratio", &["gpu", "model"]),
    ("riftmesh_gpu_memory_bytes", &["gpu", "model"]),
    ("riftmesh_gpu_memory_used_bytes", &["gpu", "model"]),
    ("riftmesh_mesh_round_trip_seconds", &["statistic"]),
    ("riftmesh_refused_total", &["reason"]),
    ("riftmesh_rows_total", &["configuration"]),
    ("riftmesh_serve_refused_total", &["reason"]),
    ("riftmesh_tenant_jobs", &["tenant"]),
    ("riftmesh_tenant_ready_jobs", &["kind", "tenant"]),
    ("riftmesh_tenant_slots_used", &["tenant"]),
    ("riftmesh_training_loss", &["configuration", "head"]),
];

#[derive(Debug, PartialEq)]
struct Metric {
    kind: String,
    labels: Vec<String>,
    help: String,
}

pub fn render(node: &Machine, serve: &ServeProcess) -> String {
    let source = sources::product();
    let is_rare = |name: &str| RARE.iter().any(|(rare, _)| *rare == name);
    let mut awaited = None;
    let mut metrics = wait("every metric that is not in RARE", &[node], || {
        let mut metrics = parse(&serve.get("/metrics").text);
        metrics.extend(parse(&node.text("/metrics")?));
        let mut names = names(&source);
        let missing = names.find(|name| !is_rare(name) && !metrics.contains_key(*name));
        if missing != awaited {
            eprintln!("the first metric without a sample: {missing:?}");
            awaited = missing;
        }
        missing.is_none().then_some(metrics)
    });
    for (name, labels) in RARE {
        let metric = Metric {
            kind: rare_kind(name).to_owned(),
            labels: labels.iter().map(ToString::to_string).collect(),
            help: help(&source, name).expect(name).to_owned(),
        };
        if let Some(scraped) = metrics.insert((*name).to_owned(), metric) {
            assert_eq!(scraped, metrics[*name], "{name} in RARE");
        }
    }
    let rows = metrics.into_iter().map(|(name, metric)| {
        let labels: Vec<_> = metric.labels.iter().map(|label| code(label)).collect();
        let help = prose(&metric.help);
        [code(&name), metric.kind, labels.join(", "), help]
    });
    table(["Name", "Type", "Labels", "Help"], rows)
}

/// Compares [`RARE`] with the scrapes of a cluster that has a champion. They must have the metrics of learning.
pub fn check_rare_metrics(cluster: &Cluster) {
    // Only a champion that is newer than the leader's sample needs a second try.
    let scraped = cluster.wait(MINUTE, "the metrics of learning", || {
        let (leader, _) = cluster.leader()?;
        let progress = cluster.ask_voter(&leader, "/v1/progress")?.answer;
        let mut expected = vec!["champion_number", "games_total", "rows_total"];
        for one in progress.as_array()? {
            if one["champion"]["rating_milli_elo"].is_number() {
                expected.extend(["champion_elo", "champion_error_elo"]);
            }
            if one["losses"][0].is_array() {
                expected.push("training_loss");
            }
        }
        let scraped = parse(&cluster.metrics()?);
        expected.retain(|name| !scraped.contains_key(&format!("riftmesh_{name}")));
        eprintln!("the metrics without a sample: {expected:?}");
        expected.is_empty().then_some(scraped)
    });
    for (name, labels) in RARE {
        if let Some(metric) = scraped.get(*name) {
            assert_eq!(metric.kind, rare_kind(name), "{name} in RARE");
            assert_eq!(metric.labels, *labels, "{name} in RARE");
        }
    }
}

fn rare_kind(name: &str) -> &'static str {
    if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    }
}

/// Returns the names of all metrics. No other string literal of the product begins as they do.
fn names(source: &str) -> impl Iterator<Item = &str> {
    let starts = source.match_indices("\"riftmesh_");
    starts.filter_map(|(at, _)| source[at + 1..].split('"').next())
}

/// Returns the string literal that follows a metric's name.
fn help<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = source.split_once(&format!("\"{name}\","))?;
    rest.trim_start().strip_prefix('"')?.split('"').next()
}

/// Parses the text format of Prometheus, in which each metric begins with its help.
fn parse(scrape: &str) -> BTreeMap<String, Metric> {
    let metrics = scrape.split("# HELP ").skip(1).map(|block| {
        let mut lines = block.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
        let pairs = lines.next().unwrap().split_once('{').unwrap_or_default().1;
        let labels = pairs.split("\",").filter_map(|pair| pair.split_once('='));
        let labels = labels.map(|(label, _)| label.to_owned());
        let metric = Metric {
            kind: kind.to_owned(),
            labels: labels.filter(|label| label != "le").collect(),
            help: help.to_owned(),
        };
        (name.to_owned(), metric)
    });
    metrics.collect()
}
