//! `mesh ping`: measures round-trip times between two nodes.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use riftmesh_api::answers::{PingAnswer, PingRequest};
use riftmesh_api::client::AskError;
use riftmesh_base::NodeId;
use riftmesh_base::duration::parse_duration;
use riftmesh_transport::PeerTraffic;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::members::find;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{is_open, micros, print_answer, print_line};

const PING_TIMEOUT_MS: u64 = 1_000;

const PINGS_MAX: u32 = 10_000;

#[derive(Debug, Args)]
pub struct PingArgs {
    /// Name or id of the node, as `riftmesh members` lists it
    node: String,
    /// Number of pings
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=i64::from(PINGS_MAX)))]
    count: u32,
    /// Time between pings
    #[arg(long, value_parser = parse_duration, default_value = "1s")]
    interval: Duration,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct PingReport {
    from: String,
    to: String,
    node: NodeId,
    address: String,
    sent: usize,
    lost: usize,
    min_us: Option<u64>,
    median_us: Option<u64>,
    max_us: Option<u64>,
    /// The traffic between the two nodes since the sender started, including these pings.
    traffic: Option<PeerTraffic>,
}

impl PingReport {
    fn new(from: &str, to: &str, pings: &[PingAnswer], first: &PingAnswer) -> Self {
        let mut answered: Vec<_> = pings.iter().filter_map(|ping| ping.rtt_us).collect();
        answered.sort_unstable();

        Self {
            from: from.to_owned(),
            to: to.to_owned(),
            node: first.node,
            address: first.address.clone(),
            sent: pings.len(),
            lost: pings.len() - answered.len(),
            min_us: answered.first().copied(),
            median_us: answered.get(answered.len() / 2).copied(),
            max_us: answered.last().copied(),
            traffic: pings.last().and_then(|ping| ping.traffic),
        }
    }

    fn lines(&self) -> Vec<String> {
        let percent = 100 * self.lost / self.sent.max(1);
        let counts = format!("{} sent, {} lost ({percent} %)", self.sent, self.lost);
        let times = match (self.min_us, self.median_us, self.max_us) {
            (Some(min), Some(median), Some(max)) => {
                let (min, median, max) = (micros(min), micros(median), micros(max));
                Some(format!("round trip min {min}, median {median}, max {max}"))
            }
            _ => None,
        };
        let traffic = self.traffic.as_ref().map(format_traffic);
        [counts].into_iter().chain(times).chain(traffic).collect()
    }
}

fn format_traffic(traffic: &PeerTraffic) -> String {
    let sent = HumanBytes(traffic.bytes_sent);
    let received = HumanBytes(traffic.bytes_received);
    format!(
        "so far {sent} sent, {received} received; calls {} made, {} answered; datagrams {} sent, {} received",
        traffic.calls_made,
        traffic.calls_answered,
        traffic.datagrams_sent,
        traffic.datagrams_received
    )
}

pub fn run(args: &PingArgs) -> anyhow::Result<Exit> {
    exit_when_stdout_closes()?;
    let client = args.ask.client();
    let members = client.get("/v1/members")?.answer;
    let node = find(&args.node, members).map_err(AskError::Refused)?.node;
    let request = PingRequest {
        node,
        timeout_ms: PING_TIMEOUT_MS,
    };
    let once = || client.post::<PingAnswer>("/v1/mesh/ping", &request);
    let first = once()?;
    let as_text = !args.ask.json;
    if as_text {
        let (from, address) = (&first.name, &first.answer.address);
        print_line(&format!("from {from} to {} at {address}", args.node));
    }
    let mut pings = Vec::new();
    for number in 1..=args.count {
        if number > 1 {
            std::thread::park_timeout(args.interval);
        }
        let ping = once()?.answer;
        if as_text {
            print_line(&format!("{number}: {}", outcome(&ping)));
        }
        pings.push(ping);
        if !is_open() {
            break;
        }
    }
    let report = PingReport::new(&first.name, &args.node, &pings, &first.answer);
    print_answer(args.ask.json, &report, || {
        print_line(&report.lines().join("\n"))
    })?;
    Ok(Exit::of(report.lost == 0))
}

fn outcome(ping: &PingAnswer) -> String {
    match (ping.rtt_us, &ping.lost) {
        (Some(rtt), _) => micros(rtt),
        (None, Some(why)) => format!("lost: {why}"),
        (None, None) => "lost".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ping(rtt_us: Option<u64>) -> PingAnswer {
        PingAnswer {
            node: NodeId(7),
            address: "10.0.0.7:7700".to_owned(),
            rtt_us,
            lost: rtt_us.is_none().then(|| "no answer within 1s".to_owned()),
            traffic: None,
        }
    }

    /// Lost pings are counted, and excluded from the round-trip times.
    #[test]
    fn pings_are_summarized() {
        let mut pings = [Some(900), None, Some(12_345), Some(1_000)].map(ping);
        pings[3].traffic = Some(PeerTraffic {
            bytes_sent: 2_048,
            bytes_received: 3 << 20,
            calls_made: 4,
            calls_answered: 3,
            datagrams_sent: 2,
            datagrams_received: 1,
        });
        let report = PingReport::new("v1", "w1", &pings, &pings[0]);
        assert_eq!(
            report.lines(),
            [
                "4 sent, 1 lost (25 %)",
                "round trip min 0.90 ms, median 1.00 ms, max 12.34 ms",
                "so far 2.00 KiB sent, 3.00 MiB received; calls 4 made, 3 answered; datagrams 2 sent, 1 received",
            ]
        );
        assert_eq!(outcome(&pings[1]), "lost: no answer within 1s");
        let silent = [ping(None)];
        let report = PingReport::new("v1", "w1", &silent, &silent[0]);
        assert_eq!(report.lines(), ["1 sent, 1 lost (100 %)"]);
    }
}
