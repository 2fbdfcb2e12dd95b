//! The `--http` listener: what it tells those without a key, and how its owner gets in.

use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use riftmesh::client::ApiClient;
use riftmesh_api::owner_key::{OwnerKey, key_folders};
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use serde_json::Value;

use crate::clients::{lone_voter, run, run_with};
use crate::command::{Folder, Shell, assert_has};
use crate::machine::{FOUNDER, Machine, ONE_OF_THREE, TRUSTED, wait};

const NOBODY: u32 = 65_534;
/// This text is in a task's parameters, input, result and error.
const SECRET: &str = "hush-hush";
const TASKS: &str = r#"
task.good.command = ["sh", "-c", "cat input/*; echo '{\"result\": \"hush-hush\"}' >&3"]
task.bad.command = ["sh", "-c", "echo hush-hush >&2; exit 1"]
"#;

/// The routes that answer without a key. They are stated here again, so that a slip in the guard fails the test.
const OPEN: [&str; 18] = [
    "/",
    "/play",
    "/assets/{path}",
    "/v1/openapi.json",
    "/v1/whoami",
    "/healthz",
    "/readyz",
    "/metrics",
    "/v1/metrics/targets",
    "/v1/nodes/{node}/metrics",
    "/v1/leader",
    "/v1/quorum",
    "/v1/members",
    "/v1/status",
    "/v1/board",
    "/v1/move",
    "/v1/players",
    "/v1/predict",
];

/// Sends `METHOD PATH` with `headers`, and returns the status and the whole response.
fn send(address: &str, request: &str, headers: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(crate::MINUTE)).unwrap();
    let head = format!("{request} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response)
}

fn bearer(key: &str) -> String {
    format!("Authorization: Bearer {key}\r\n")
}

/// Copies bytes to `target` as this process' user, like `ssh -L`. Returns its address.
fn forwarder(target: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for client in listener.incoming() {
            let (client, node) = (client.unwrap(), TcpStream::connect(&target).unwrap());
            let back = (node.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, node), back] {
                thread::spawn(move || {
                    io::copy(&mut from, &mut to).ok();
                    to.shutdown(Shutdown::Write).ok();
                });
            }
        }
    });
    address
}

/// Runs `act` in a thread of the account `nobody`. Only root can do that.
fn as_nobody(act: impl FnOnce() + Send) {
    thread::scope(|threads| {
        threads.spawn(|| {
            set_thread_groups(&[]).unwrap();
            set_thread_gid(Gid::from_raw(NOBODY)).unwrap();
            set_thread_uid(Uid::from_raw(NOBODY)).unwrap();
            act();
        });
    });
}

/// Returns `path` and all that is below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| tree(&entry.path()));
    below.chain([path.to_owned()]).collect()
}

/// Starts a voter that offers `tasks`, in which `ADDRESS` stands for its own.
fn voter_with_tasks(folder: &Folder, tasks: &str) -> Machine {
    let mut voter = Machine::new(folder, "v");
    let tasks = tasks.replace("ADDRESS", &voter.address());
    fs::write(folder.join("tasks.toml"), tasks).unwrap();
    let options = "--config ../tasks.toml --tasks-on-voter --slots 1 --kinds train";
    voter.start(&voter.address(), &format!("{FOUNDER} {options}"));
    wait("its offers", &[&voter], || {
        let offers = voter.ask("/v1/tasks/offers")?;
        offers.get(0).map(drop)
    });
    voter
}

fn voter_with_secrets(folder: &Folder) -> Machine {
    let voter = voter_with_tasks(folder, TASKS);
    fs::write(folder.join("input"), SECRET).unwrap();
    for (task, end) in [("good", "done"), ("bad", "dead")] {
        let more = format!(r#"--attempts 1 --input input --params {{"password":"{SECRET}"}}"#);
        let printed = run(&voter, &format!("job submit --task {task} {more}"), 0);
        let job = printed.lines().next().unwrap();
        let shown = wait("its end", &[&voter], || {
            voter
                .ask(&format!("/v1/tasks/{job}"))
                .filter(|it| it["state"] == end)
        });
        assert_has(&shown.to_string(), SECRET);
    }
    voter
}

/// Sends every route a request without a key.
fn check_routes(address: &str) {
    let (_, response) = send(address, "GET /v1/openapi.json", "");
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    let description: Value = serde_json::from_str(body).unwrap();
    let routes = description["paths"].as_object().unwrap();
    assert!(OPEN.iter().all(|path| routes.contains_key(*path)));
    for (route, methods) in routes {
        let methods = methods.as_object().unwrap();
        let head = methods.contains_key("get").then_some("head");
        let path = route.replace("{node}", "v").replace("{id}", "j1");
        for method in methods.keys().map(String::as_str).chain(head) {
            let request = format!("{} {}", method.to_uppercase(), path.replace(['{', '}'], ""));
            let (status, response) = send(address, &request, "");
            let is_open = OPEN.contains(&route.as_str());
            assert_eq!(status != 401, is_open, "{request}: {response}");
            assert!(!response.contains(SECRET), "{request}: {response}");
        }
    }
}

#[test]
fn a_stranger_gets_only_health_metrics_members_and_moves() {
    let voter = voter_with_secrets(&Folder::new());
    check_routes(&voter.address());
    check_routes(&forwarder(voter.address()));
}

#[test]
#[ignore = "needs root"]
fn another_account_gets_no_more_than_a_stranger_and_none_of_the_nodes_files() {
    let folder = Folder::new();
    let voter = voter_with_secrets(&folder);
    let addresses = [voter.address(), forwarder(voter.address())];
    // Only what the node has made itself may keep the stranger out.
    for open in [folder.path(), &voter.dir] {
        fs::set_permissions(open, Permissions::from_mode(0o755)).unwrap();
    }
    let own = format!("127.0.0.1-{}-", voter.port);
    let keys = key_folders().into_iter().flat_map(|folder| tree(&folder));
    let mut private: Vec<_> = keys
        .filter(|it| it.to_string_lossy().contains(&own))
        .collect();
    assert!(!private.is_empty());
    private.extend(tree(&voter.dir.join("data")));
    as_nobody(|| {
        for address in &addresses {
            check_routes(address);
            let listed = ApiClient::new(std::slice::from_ref(address)).get::<Value>("/v1/tasks");
            assert_has(&listed.unwrap_err().to_string(), "riftmesh key owner");
        }
        for path in &private {
            assert!(fs::File::open(path).is_err(), "{path:?} can be read");
            assert!(fs::File::options().append(true).open(path).is_err());
            assert!(fs::create_dir(path.join("planted")).is_err());
        }
    });
}

#[test]
fn a_task_does_not_get_the_key_of_its_nodes_owner() {
    let folder = Folder::new();
    let table = format!(
        "[task.peek]\ncommand = [{:?}, 'key', 'list', '--addr', 'ADDRESS']\nallow-read = ['/var/tmp']",
        env!("CARGO_BIN_EXE_riftmesh")
    );
    let voter = voter_with_tasks(&folder, &table);
    let printed = run(&voter, "job submit --task peek --attempts 1 --wait", 1);
    assert_has(&printed, "this needs a key");
}

#[test]
fn a_domain_that_points_at_loopback_needs_a_key_even_for_the_status() {
    let folder = Folder::new();
    let voter = lone_voter(&folder, &[]);
    let status = |headers: &str| send(&voter.address(), "GET /v1/status", headers).0;
    let host = "Host: rift.example\r\n";
    assert_eq!(status(host), 401);
    assert_eq!(status(&(bearer(&voter.owner_key().unwrap()) + host)), 200);
}

#[test]
fn the_owner_gets_in_without_a_home_and_by_the_name_localhost() {
    let folder = Folder::new();
    let voter = lone_voter(&folder, &[("HOME", "/dev/null")]);
    run(
        &voter,
        &format!("key list --addr localhost:{}", voter.port),
        0,
    );
    let header = run(&voter, "key owner --header", 0).replace('\n', "\r\n");
    assert_eq!(send(&voter.address(), "GET /v1/keys", &header).0, 200);
    assert!(!voter.log().contains("rmk_"));
}

#[test]
fn whoever_takes_the_port_of_a_dead_node_gets_no_key_that_works() {
    let folder = Folder::new();
    let mut voter = lone_voter(&folder, &[]);
    let (address, client, earlier) = (voter.address(), voter.client(), voter.owner_key().unwrap());
    voter.kill();
    assert_eq!(OwnerKey::find(&address), None);

    // The squatter answers once, gives the port back, and keeps the connection.
    let squatter = TcpListener::bind(&address).unwrap();
    let squatting = thread::spawn(move || {
        let (mut stream, _) = squatter.accept().unwrap();
        drop(squatter);
        let mut heard = vec![0; 4_096];
        let length = stream.read(&mut heard).unwrap();
        heard.truncate(length);
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(answer).unwrap();
        stream.read_to_end(&mut heard).unwrap();
        String::from_utf8(heard).unwrap()
    });
    client.download("/v1/keys", 1).unwrap();
    voter.start(&address, TRUSTED);
    wait("the same client at the restarted node", &[&voter], || {
        voter.owner_key()?;
        client.get::<Value>("/v1/keys").ok()
    });
    drop(client);
    assert!(!squatting.join().unwrap().contains("rmk_"));
    assert_eq!(send(&address, "GET /v1/keys", &bearer(&earlier)).0, 401);
}

#[test]
fn a_voter_that_restarts_alone_serves_its_owner_and_no_revoked_key() {
    let (mut voters, seeds) = Machine::three_voters("");
    let key = voters[0].until_success("key create --scope read");
    let id = key.split('_').nth(1).unwrap();
    let [first, second, alone] = &mut voters;
    wait("the key in its own log", &[alone], || {
        let made = alone.output("raft snapshot");
        let is_known = send(&alone.address(), "GET /v1/whoami", &bearer(&key)).0 == 200;
        (made.status.success() && is_known).then_some(())
    });
    alone.kill();
    first.until_success(&format!("key revoke {id}"));
    first.kill();
    second.kill();
    alone.start(&seeds, ONE_OF_THREE);
    wait("the owner's look at the settings", &[alone], || {
        alone.ask("/v1/settings?read=stale")
    });
    let refusal = run_with(alone, &[("RIFTMESH_KEY", &key)], "job list", 3);
    assert_has(&refusal, "cannot fetch the current keys");
}
