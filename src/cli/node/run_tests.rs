//! Tests the options of `node run`.

use riftmesh_node::runtime::config::reach::NodeAddresses;

use super::*;
use crate::cli::node::config_file::node_with;

fn run(options: &str) -> anyhow::Result<NodeConfig> {
    let line = format!("--name n --seeds 127.0.0.1:7700 {options}");
    node_with(&Vec::from_iter(line.split_whitespace()))
}

/// The HTTP API has no encryption, so exposing it requires `--http-open`.
#[test]
fn non_loopback_http_requires_http_open() {
    for own in [
        "127.0.0.1:80",
        "127.9.9.9:80",
        "[::1]:80",
        "[::ffff:127.0.0.1]:80",
    ] {
        run(&format!("--http {own}")).unwrap();
    }
    for open in [
        "0.0.0.0:80",
        "10.0.0.1:80",
        "[::]:80",
        "[::ffff:10.0.0.1]:80",
    ] {
        let error = run(&format!("--http {open}")).unwrap_err().to_string();
        assert!(error.contains("--http-open"), "{error}");
        run(&format!("--http {open} --http-open")).unwrap();
    }
}

/// The tolerance is bounded so that the timeouts derived from it stay valid.
#[test]
fn pause_tolerance_is_bounded() {
    let default = run("").unwrap().pause_tolerance;
    assert_eq!(default, Millis::from_secs(16));
    let longer = run("--pause-tolerance 30s").unwrap().pause_tolerance;
    assert_eq!(longer, Millis::from_secs(30));
    for wrong in ["5s", "31s", "1h", "long"] {
        assert!(run(&format!("--pause-tolerance {wrong}")).is_err());
    }
}

#[test]
fn a_voter_runs_jobs_if_it_is_given_a_gpu() {
    let slots = |options: &str| run(&format!("--credential file {options}")).unwrap().slots;
    assert_eq!(slots("--gpu simulated"), cores());
    for options in ["", "--gpu none", "--gpu simulated --slots 0"] {
        assert_eq!(slots(options), 0, "{options}");
    }
}

/// Otherwise the node would claim jobs that it cannot run.
#[test]
#[cfg_attr(feature = "cuda", ignore = "needs a build without CUDA")]
fn a_node_without_its_device_does_not_start() {
    let refused = |options: &str| {
        let config = run(options);
        let found = config.and_then(|config| choose_devices(&config.gpus));
        format!("{:#}", found.unwrap_err())
    };
    let missing = refused("--cuda cuda:0,cuda:1");
    assert!(
        missing.starts_with("--gpu: cuda:0 was asked for, but"),
        "{missing}"
    );
    assert!(missing.contains("--features cuda"), "{missing}");
    for wrong in ["gpu", "cpu", "cuda:x"] {
        let message = refused(&format!("--cuda {wrong}"));
        assert!(message.contains("expected cuda:<number>"), "{message}");
    }
    assert_eq!(refused("--gpu auto,simulated"), "--gpu: give auto alone");
    assert!(choose_devices(&[]).is_ok() && choose_devices(&[AUTO.to_owned()]).is_ok());
}

fn reach(options: &str) -> anyhow::Result<NodeAddresses> {
    let config = run(options)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(NodeAddresses::find(&config))
}

/// A node advertises its `--listen` and `--advertise` addresses, but never a wildcard address.
#[test]
fn advertised_addresses_follow_the_options() {
    let cases = [
        ("--listen 10.0.0.1:7700", "10.0.0.1:7700", &[][..]),
        (
            "--listen 10.0.0.1:7700 --advertise 203.0.113.7:7,[fd00::1]:7 --advertise 10.0.0.1:7700",
            "10.0.0.1:7700",
            &["203.0.113.7:7", "[fd00::1]:7"],
        ),
        (
            "--listen 0.0.0.0:7700 --advertise 10.0.0.1:1,203.0.113.7:2",
            "10.0.0.1:1",
            &["203.0.113.7:2"],
        ),
        ("--listen 0.0.0.0:7701", "127.0.0.1:7701", &[]),
        ("--listen localhost:7702", "127.0.0.1:7702", &[]),
        (
            "--listen 0.0.0.0 --advertise 10.0.0.1",
            "10.0.0.1:7700",
            &[],
        ),
        ("", "127.0.0.1:7700", &[]),
    ];
    for (options, address, advertised) in cases {
        let reach = reach(options).unwrap();
        assert_eq!(reach.address.to_string(), address, "{options}");
        let further = reach.advertised.iter().map(ToString::to_string);
        assert_eq!(Vec::from_iter(further), advertised, "{options}");
    }
    let refused = [
        ("--listen 10.0.0.1:0", "10.0.0.1:0 cannot be advertised"),
        (
            "--advertise 0.0.0.0:7700",
            "0.0.0.0:7700 cannot be advertised",
        ),
        (
            "--listen 10.0.0.1:7 --advertise 10.0.0.2:7,10.0.0.3:7,10.0.0.4:7,10.0.0.5:7",
            "--advertise takes 3 addresses at most",
        ),
        ("--dial-out --advertise 10.0.0.1:7", "cannot be used with"),
    ];
    for (options, reason) in refused {
        let error = format!("{:#}", reach(options).unwrap_err());
        assert!(error.contains(reason), "{options}: {error}");
    }
}

/// With these values a node would appear up while its sessions are refused, or its name would break tables.
#[test]
fn invalid_labels_names_and_slots_are_refused() {
    let many: Vec<_> = (0..=LABELS_MAX).map(|n| format!("l{n}")).collect();
    let cases = [
        (
            "--label",
            "big memory",
            "ASCII without spaces, such as `big-memory`",
        ),
        ("--label", "grün", "such as `big-memory`"),
        ("--label", &"x".repeat(65), "at most 64"),
        ("--label", &many.join(","), "17 labels"),
        ("--name", "two\nlines", "such as `gpu-1`"),
        ("--name", "\x1b[31mred", "such as `gpu-1`"),
        ("--name", "  ", "such as `gpu-1`"),
        ("--slots", "1025", "1025 is not in 0..=1024"),
    ];
    for (option, value, reason) in cases {
        let refusal = node_with(&["--seeds", "a", option, value]).unwrap_err();
        let message = refusal.to_string();
        assert!(message.contains(reason), "{option} {value:?}: {message}");
    }
    assert_eq!(parse_name(" 計算機 一号"), Ok("計算機 一号".to_owned()));
}

/// A founder's only seed is its own address, which is of no use once it has lost its disk.
#[test]
fn the_seeds_of_a_token_are_added() {
    let seeds = ["127.0.0.1:7700", "127.0.0.2:7700"].map(|seed| seed.parse().unwrap());
    let token = JoinToken {
        cluster: riftmesh_base::ClusterId([1; 16]),
        id: riftmesh_base::JoinTokenId(1),
        secret: riftmesh_transport::TokenSecret::generate(),
        role: Role::Voter,
        expires: Millis(u64::MAX >> 1),
        uses: 1,
        authority: riftmesh_base::BlobHash([1; 32]),
        seeds: seeds.to_vec(),
    };
    let config = run(&format!("--join {}", *token.to_text())).unwrap();
    assert_eq!(config.seeds.hosts(), seeds);
}
