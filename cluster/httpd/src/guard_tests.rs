//! Each limit refuses its offender and serves the others. The clock is virtual.

use axum::Router;
use bytes::Bytes;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use riftmesh_api::keys::KeyList;
use riftmesh_statemachine::trust::rate::RequestRate;
use tokio::sync::watch;
use tokio::time::timeout;

use super::*;
use crate::keys::test_keys;
use crate::limits::PARALLEL_MAX;
use crate::route;

const BODY_BYTES_MAX: usize = 1 << 20;

struct Server {
    router: Router,
    source: watch::Sender<KeyList>,
    /// The key that meets a limit. It is the first in `source`.
    offender: ApiKey,
    other: ApiKey,
}

impl Server {
    fn new() -> Self {
        let [(offender, first), (other, second)] = [Scope::Read; 2].map(test_keys::key);
        let (ring, source) = test_keys::ring(true, vec![first, second]);
        let endless = || async { Body::from_stream(stream::pending::<Result<Bytes, !>>()) };
        let routes = vec![
            RouteMaker(())
                .post("/echo", Scope::Read, |body: Bytes| async { body })
                .body_limit(BODY_BYTES_MAX),
            RouteMaker(()).post("/stream", Scope::Read, endless),
        ];
        let guard = Guard::new(ring);
        let router = route::router(routes, |spec, handler| guard.wrap(spec, handler));
        Self {
            router,
            source,
            offender,
            other,
        }
    }

    async fn post(&self, key: &ApiKey, path: &str, body: impl Into<Body>) -> Response {
        let request = axum::http::Request::post(path)
            .header(header::AUTHORIZATION, format!("Bearer {}", key.to_text()));
        let request: Request = request.body(body.into()).unwrap();
        let service = TowerToHyperService::new(self.router.clone());
        service.call(request).await.unwrap()
    }

    async fn status(&self, key: &ApiKey, body: impl Into<Body>) -> StatusCode {
        self.post(key, "/echo", body).await.status()
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_over_its_rate_gets_a_retry_time() {
    let server = Server::new();
    let limit = |list: &mut KeyList| {
        list.keys
            .iter_mut()
            .for_each(|it| it.rate = "3/m".parse().ok())
    };
    server.source.send_modify(limit);
    for (allowed, pause) in [(3, 20), (1, 600), (3, 0)] {
        for _ in 0..allowed {
            assert_eq!(server.status(&server.offender, ()).await, 200);
        }
        let refused = server.post(&server.offender, "/echo", ()).await;
        assert_eq!(refused.status(), 429);
        assert_eq!(refused.headers()[header::RETRY_AFTER], "20");
        assert_eq!(server.status(&server.other, ()).await, 200);
        sleep(Duration::from_secs(pause)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn open_streams_count_as_parallel_requests() {
    let server = Server::new();
    let mut open = Vec::new();
    for _ in 0..PARALLEL_MAX {
        open.push(server.post(&server.offender, "/stream", ()).await);
    }
    let refused = server.post(&server.offender, "/echo", ()).await;
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.headers()[header::RETRY_AFTER], "1");
    assert_eq!(server.status(&server.other, ()).await, 200);
    open.pop();
    assert_eq!(server.status(&server.offender, ()).await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_large_body_is_refused() {
    let server = Server::new();
    let (offender, other) = (&server.offender, &server.other);
    assert_eq!(
        server.status(offender, vec![0; BODY_BYTES_MAX + 1]).await,
        413
    );
    assert_eq!(server.status(other, vec![0; BODY_BYTES_MAX]).await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_trickling_body_is_refused_and_a_steady_one_is_not() {
    let server = Server::new();
    let for_a_minute = |bytes_per_second: usize| {
        Body::from_stream(stream::iter(0..60).then(move |_| async move {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, !>(vec![0_u8; bytes_per_second])
        }))
    };
    let slow = server.status(&server.offender, for_a_minute(1));
    let steady = server.status(&server.other, for_a_minute(8 << 10));
    let (slow, steady) = tokio::join!(slow, steady);
    assert_eq!([slow, steady], [408, 200]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_with_its_key() {
    let server = Server::new();
    let revoked = server.post(&server.offender, "/stream", ()).await;
    let kept = server.post(&server.other, "/stream", ()).await;
    server.source.send_modify(|it| it.keys[0].revoked = true);
    let read = |response: Response| {
        let body = axum::body::to_bytes(response.into_body(), 1);
        timeout(Duration::from_secs(15), body)
    };
    let error = read(revoked).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("revoked"));
    read(kept).await.expect_err("the other stream stays open");
}

#[tokio::test]
async fn the_machines_own_listener_ignores_only_foreign_credentials() {
    let (guard, key) = (Guard::new(KeyRing::empty()), ApiKey::generate());
    let open = guard.for_this_machine(None, false);
    let headers =
        |value: &str| HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
    let basic = data_encoding::BASE64.encode(format!("x:{}", key.to_text()).as_bytes());
    for sent in [
        format!("bearer  {}", key.to_text()),
        format!("Basic {basic}"),
    ] {
        assert_eq!(open.key_in(&headers(&sent)), Ok(Some(key.clone())));
    }
    assert_eq!(open.key_in(&headers("Bearer of-a-proxy")), Ok(None));
    assert!(open.key_in(&headers("Bearer rmk_damaged")).is_err());
    assert!(guard.key_in(&headers("Bearer of-a-proxy")).is_err());
}

#[test]
fn damaged_keys_and_rates_are_rejected_or_read_as_written() {
    let mut random = StdRng::seed_from_u64(1);
    let alphabet: Vec<_> = "0af9_/mé-\0".chars().collect();
    let mut damage = |text: &str| {
        let mut chars: Vec<_> = text.chars().collect();
        for _ in 0..random.random_range(0..3) {
            chars.remove(random.random_range(0..chars.len()));
        }
        let at = random.random_range(0..=chars.len());
        chars.insert(at, alphabet[random.random_range(0..alphabet.len())]);
        String::from_iter(chars)
    };
    for _ in 0..5_000 {
        let text = damage(&format!("rmk_{}_{}", "1b".repeat(8), "c7".repeat(32)));
        if let Ok(key) = text.parse::<ApiKey>() {
            assert_eq!(key.to_text(), text);
        }
        let text = damage("120/m");
        if let Ok(rate) = text.parse::<RequestRate>() {
            assert_eq!(rate.to_string(), text.trim_start_matches('0'));
        }
    }
}

#[tokio::test]
async fn a_domain_in_host_opens_nothing_unless_the_listener_is_open() {
    let scope = |is_open, host: &str| {
        let guard = Guard::new(KeyRing::empty()).for_this_machine(None, is_open);
        let header = (header::HOST, host.parse().unwrap());
        guard.scope_without_key(&HeaderMap::from_iter([header]))
    };
    for host in ["a.example", "localhost.example:1", "a.notlocalhost", "a b"] {
        assert_eq!(scope(false, host), None, "{host}");
        assert_eq!(scope(true, host), Some(Scope::Play), "{host}");
    }
    for host in [
        "localhost.:1",
        "a.localhost",
        "gpu-7",
        "10.0.0.1:1",
        "[::1]",
    ] {
        assert_eq!(scope(false, host), Some(Scope::Play), "{host}");
    }
}

#[tokio::test]
async fn an_owners_key_works_only_at_its_own_listener() {
    let [own, other] = [(); 2].map(|()| ApiKey::generate_for_owner());
    let api = Guard::new(KeyRing::empty());
    let local = api.for_this_machine(Some(&own), false);
    assert_eq!(local.scope_of_owner(&own).await, Ok(Scope::Admin));
    assert!(local.scope_of_owner(&other).await.is_err());
    assert!(api.scope_of_owner(&own).await.is_err());
}
