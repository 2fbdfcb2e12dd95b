//! API keys at the HTTPS listeners of a voter and of a worker that joined with a token.

use std::fs;
use std::process::Output;
use std::time::Duration;

use riftmesh_api::keys::ApiKey;
use serde_json::{Value, json};
use ureq::tls::{Certificate, TlsConfig};

use crate::command::{Folder, Shell, assert_fails};
use crate::machine::{FOUNDER, Machine, wait};

const SUBMIT: &str = r#"job submit --configuration hex8_2p --payload {"do":"evaluate","seed":7,"games":2,"candidate":"heuristic","opponent":"random","shape":"tiny"}"#;

struct Fixture {
    voter: Machine,
    worker: Machine,
    /// The `--api` URLs of the voter and the worker.
    urls: [String; 2],
    agent: ureq::Agent,
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

impl Fixture {
    fn start() -> Self {
        let folder = Folder::new();
        let [mut voter, mut worker] = ["v", "w"].map(|name| Machine::new(&folder, name));
        let (seeds, apis) = (
            voter.address(),
            [&voter, &worker].map(Machine::spare_address),
        );
        voter.start(&seeds, &format!("{FOUNDER} --api {}", apis[0]));
        voter.until_success("key create --scope read");
        let token = voter.run("token create");
        worker.start(
            &seeds,
            &format!("--join {token} --slots 0 --api {}", apis[1]),
        );
        wait("the worker", &[&voter, &worker], || {
            worker.ask("/v1/keys/hashes")
        });
        let authority = voter.run("cert authority");
        fs::write(folder.path().join("ca.pem"), &authority).unwrap();
        let roots = [Certificate::from_pem(authority.as_bytes()).unwrap()];
        let tls = TlsConfig::builder()
            .root_certs(roots.into())
            .unversioned_rustls_crypto_provider(riftmesh_transport::crypto_provider());
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .max_redirects(0)
            // A refused request's body is not read, so its connection may close.
            .max_idle_connections(0)
            .timeout_global(Some(Duration::from_secs(30)))
            .tls_config(tls.build());
        Self {
            voter,
            worker,
            urls: apis.map(|api| format!("https://{api}")),
            agent: config.build().into(),
        }
    }

    /// Runs a command line with `key`, which may be empty, in `RIFTMESH_KEY`.
    fn run(&self, address: &str, key: &str, line: &str) -> Output {
        self.voter
            .command(line)
            .envs([
                ("RIFTMESH_ADDR", address),
                ("RIFTMESH_KEY", key),
                ("RIFTMESH_CA", "ca.pem"),
            ])
            .output()
            .unwrap()
    }

    fn at_voter(&self, line: &str) -> String {
        printed(self.run(&self.voter.address(), "", line))
    }

    fn key(&self, options: &str) -> String {
        self.at_voter(&format!("key create --scope {options}"))
    }

    fn call(
        &self,
        method: &str,
        url: &str,
        key: &str,
        body: &str,
    ) -> ureq::http::Response<ureq::Body> {
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(url)
            .header("content-type", "application/json");
        if !key.is_empty() {
            request = request.header("authorization", format!("Bearer {key}"));
        }
        let response = match method {
            "POST" => self.agent.run(request.body(body).unwrap()),
            _ => self.agent.run(request.body(()).unwrap()),
        };
        response.unwrap_or_else(|error| panic!("{method} {url}: {error}"))
    }

    fn wait_until_refused(&self, key: &str) {
        let is_refused = |url: &String| {
            self.call("GET", &format!("{url}/v1/whoami"), key, "")
                .status()
                == 401
        };
        wait("a key ends", &[&self.voter, &self.worker], || {
            self.urls.iter().all(is_refused).then_some(())
        });
    }
}

/// The scope that a route must ask for. It is stated here again, so that a slip in the route table fails the test.
fn needed_scope(method: &str, path: &str) -> &'static str {
    match (method, path) {
        ("POST", "/v1/orders" | "/v1/jobs" | "/v1/matches") => "submit",
        ("POST", "/v1/tasks/wait") => "read",
        ("POST", _) if path.starts_with("/v1/tasks") => "submit",
        (_, "/v1/uploads/{sha256}") => "submit",
        (_, "/v1/move" | "/v1/predict" | "/v1/players" | "/v1/board") => "play",
        ("POST", _) => "admin",
        (_, "/" | "/play") => "public",
        _ if path.starts_with("/assets/") => "public",
        (
            _,
            "/v1/nodes/{node}/logs" | "/v1/nodes/{node}/diagnosis" | "/v1/nodes/{node}/restart",
        ) => "admin",
        (_, "/healthz" | "/readyz" | "/v1/openapi.json" | "/v1/whoami") => "public",
        (_, "/v1/keys" | "/v1/tokens" | "/v1/raft/snapshot" | "/v1/files/{hash}") => "admin",
        _ => "read",
    }
}

/// Returns the status that refuses `caller`, or `None` if the handler must be reached.
fn expected_refusal(caller: &str, needed: &str) -> Option<u16> {
    match (caller, needed) {
        ("malformed" | "unknown" | "wrong" | "expired" | "revoked", _) => Some(401),
        (_, "public") | ("admin", _) | ("submit", "read" | "play") => None,
        ("nobody", _) => Some(401),
        _ => (caller != needed).then_some(403),
    }
}

/// Returns the method and path of every route, including the implied `HEAD`.
fn all_routes(cluster: &Fixture) -> Vec<(String, String)> {
    let mut response = cluster.call(
        "GET",
        &format!("{}/v1/openapi.json", cluster.urls[0]),
        "",
        "",
    );
    let description: Value = response.body_mut().read_json().unwrap();
    let mut routes = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap();
        routes.extend(
            methods
                .keys()
                .map(|method| (method.to_uppercase(), path.clone())),
        );
        routes.extend(
            methods
                .get("get")
                .map(|_| ("HEAD".to_owned(), path.clone())),
        );
    }
    assert!(
        routes.iter().any(|(_, path)| path == "/v1/keys"),
        "{routes:?}"
    );
    routes
}

#[test]
fn every_route_answers_only_the_keys_that_it_should() {
    let cluster = Fixture::start();
    let (expired, revoked) = (
        cluster.key("admin --expires 1s"),
        cluster.key("admin --name old"),
    );
    cluster.at_voter("key revoke old");
    cluster.wait_until_refused(&expired);
    cluster.wait_until_refused(&revoked);
    // Without a tenant, the routes of tasks would refuse the reader.
    let tenant = |scope| if scope == "read" { " --tenant a" } else { "" };
    let mut callers = ["admin", "submit", "play", "read"]
        .map(|scope| (scope, cluster.key(&format!("{scope}{}", tenant(scope)))))
        .to_vec();
    let wrong = format!(
        "{}_{}",
        callers[0].1.rsplit_once('_').unwrap().0,
        "0".repeat(64)
    );
    callers.extend([
        ("nobody", String::new()),
        ("malformed", "secret".to_owned()),
        ("unknown", ApiKey::generate().to_text()),
        ("wrong", wrong),
        ("expired", expired),
        ("revoked", revoked),
    ]);
    let check = |(method, path): &(String, String), url: &String| {
        let url = format!("{url}{}", path.replace(['{', '}', '*'], ""));
        for (caller, key) in &callers {
            // An empty body is invalid everywhere, so a handler that is reached changes nothing.
            let response = cluster.call(method, &url, key, "");
            let refusal =
                Some(response.status().as_u16()).filter(|status| [401, 403].contains(status));
            assert_eq!(
                refusal,
                expected_refusal(caller, needed_scope(method, path)),
                "{caller}: {method} {url}"
            );
            assert_eq!(
                response.headers().contains_key("www-authenticate"),
                refusal == Some(401)
            );
        }
    };
    let routes = all_routes(&cluster);
    // In parallel, because each unknown key waits for a fetch of the keys.
    std::thread::scope(|threads| {
        for part in routes.chunks(10) {
            for url in &cluster.urls {
                threads.spawn(|| part.iter().for_each(|route| check(route, url)));
            }
        }
    });
    eprintln!(
        "{} routes x {} callers x 2 nodes",
        routes.len(),
        callers.len()
    );
}

#[test]
fn orders_have_the_rights_of_their_key_or_node() {
    let cluster = Fixture::start();
    tenants_touch_only_their_jobs(&cluster);
    other_orders_need_an_admin_key(&cluster);
    a_worker_needs_a_key(&cluster);
    keys_are_limited_and_rotated(&cluster);
    for node in [&cluster.voter, &cluster.worker] {
        assert!(!node.log().contains("rmk_"));
    }
}

fn tenants_touch_only_their_jobs(cluster: &Fixture) {
    let [own, other, named] = ["submit --tenant a", "submit --tenant b", "submit --name c"]
        .map(|options| cluster.key(options));
    fs::write(
        cluster.voter.folder.join("a.key"),
        format!("\u{feff}{own}\r\n\r\n"),
    )
    .unwrap();

    for url in &cluster.urls {
        let job = printed(cluster.run(url, "", &format!("{SUBMIT} --key @a.key")));
        let record = cluster.voter.ask(&format!("/v1/jobs/{job}")).unwrap();
        assert_eq!(record["terms"]["tenant"], "a");
        assert_eq!(record["spec"]["unique_key"], Value::Null);
        assert_fails(
            &cluster.run(url, &other, &format!("{SUBMIT} --tenant a")),
            1,
            "only for tenant `b`",
        );
        assert_fails(
            &cluster.run(url, &other, &format!("job cancel {job}")),
            1,
            "has no job",
        );
        assert_fails(
            &cluster.run(url, &named, &format!("job cancel {job}")),
            1,
            "tenant `c`",
        );
        printed(cluster.run(url, "", &format!("job cancel {job} --key @a.key")));
    }
}

fn other_orders_need_an_admin_key(cluster: &Fixture) {
    let (submit, admin) = (cluster.key("submit"), cluster.key("admin"));
    let (id, hash) = ("0".repeat(16), "0".repeat(64));
    let verdict = json!({"configuration": "hex8_2p", "model": hash, "reason": "r"});
    let orders = json!([
        {"judge-model": verdict}, {"reject-model": verdict}, {"roll-back-model": verdict},
        {"write-setting": {"key": "note", "value": "x", "expected": "any", "author": "me"}},
        {"lock": {"release": {"name": "l", "token": "t1"}}}, {"set-tenant": {"tenant": "a"}},
        {"create-token": {"id": id, "secret": hash, "role": "worker", "uses": 0, "expires": 0, "at": 0}},
        {"revoke-token": id}, {"revoke-certificate": {"node": id, "reason": "r"}}, {"key": {"revoke": id}},
        {"allow-node": {"node": id, "rights": {"store": true}}},
        {"drain-node": {"node": id}}, {"undrain-node": id}, {"forget-node": id},
        {"lose-copies": {"node": id, "files": []}}, {"write-off": {"configuration": "hex8_2p", "files": []}},
        {"force-rotation": "trusting"}, "abort-rotation", "raise-level",
    ]);
    for (client, order) in (1..).zip(orders.as_array().unwrap()) {
        let body = json!({"client": client, "order": order}).to_string();
        let send =
            |url: &str, key: &str| cluster.call("POST", &format!("{url}/v1/orders"), key, &body);
        let owner = cluster.worker.owner_key().unwrap();
        let message = send(&format!("http://{}", cluster.worker.address()), &owner)
            .body_mut()
            .read_to_string()
            .unwrap();
        assert!(message.contains("may not order"), "{order}: {message}");
        for url in &cluster.urls {
            assert_eq!(send(url, &submit).status(), 403, "{order}");
            let status = send(url, &admin).status().as_u16();
            assert!(
                [200, 409].contains(&status) || (status == 400 && order == "raise-level"),
                "{order}: {status}"
            );
        }
    }
}

fn a_worker_needs_a_key(cluster: &Fixture) {
    let at_worker = |key: &str, line: &str| cluster.run(&cluster.worker.address(), key, line);
    let scope = || {
        serde_json::from_str::<Value>(&cluster.worker.text("/v1/whoami").unwrap()).unwrap()["scope"]
            .clone()
    };
    let cancel = format!("job cancel {}", cluster.at_voter(SUBMIT));
    printed(at_worker("", "job list"));
    assert_fails(&at_worker("", &cancel), 1, "without a key");
    assert_eq!(scope(), "read");
    let admin = cluster.key("admin");
    for list in ["key list", "token list"] {
        assert_fails(&at_worker("", list), 1, "needs a key with the scope admin");
        printed(at_worker(&admin, list));
    }
    printed(at_worker("", "node logs w"));
    printed(at_worker(&admin, &cancel));
    assert_fails(
        &at_worker("", "key create --scope admin"),
        1,
        "may not order",
    );
}

fn keys_are_limited_and_rotated(cluster: &Fixture) {
    let old = cluster.key("read --rate 1/d --expires 90d --name board");
    for url in &cluster.urls {
        printed(cluster.run(url, &old, "leader"));
        assert_fails(&cluster.run(url, &old, "leader"), 1, "limited to 1/d");
    }
    let new = cluster.at_voter("key rotate board");
    printed(cluster.run(&cluster.urls[1], &new, "leader"));
    cluster.wait_until_refused(&old);
    let list = cluster.at_voter("key list");
    assert!(
        list.contains("in 90d") && list.contains("revoked") && !list.contains("rmk_"),
        "{list}"
    );
    let damaged = cluster.run(&cluster.urls[0], &new[..80], "leader");
    assert_fails(&damaged, 64, "not an API key");
    assert!(!String::from_utf8_lossy(&damaged.stderr).contains(&new[30..80]));
}
