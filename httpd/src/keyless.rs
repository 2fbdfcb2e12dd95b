//! Decides which requests on the listener without keys come from the machine's own users.
//!
//! A reverse proxy also connects from loopback, and so does a browser on behalf of any web page. Both usually leave
//! traces in the request, and a proxy usually runs under a web server's account. One that does neither looks like
//! `ssh -L`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::uri::Authority;
use axum::http::{StatusCode, Uri, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use riftmesh_api::client::policy::is_loopback_host;

use super::peer_account::WebAccounts;

/// The headers that proxies add, besides those that begin with `x-forwarded-`.
const PROXY_HEADERS: [&str; 5] = [
    "forwarded",
    "via",
    "x-real-ip",
    "cf-connecting-ip",
    "true-client-ip",
];

/// The settings of a listener without keys.
#[derive(Debug, Clone)]
pub(super) struct KeylessListener {
    /// True if it is on loopback, and its operator has not declared it guarded by a proxy or firewall.
    pub is_private: bool,
    pub address: SocketAddr,
    pub web_accounts: Arc<WebAccounts>,
    /// The option that opens it.
    pub open_option: &'static str,
}

/// Marks a request that needs a key for what the machine's own users may do without one.
#[derive(Debug, Clone)]
pub(super) struct Outsider {
    /// The reason, with advice.
    pub reason: String,
    /// True if it may still read and play. Prometheus and game servers run under the same accounts as proxies.
    pub may_read_and_play: bool,
}

/// Refuses foreign host names, which guards against DNS rebinding, and marks the requests of outsiders.
pub(super) async fn screen(
    State(listener): State<KeylessListener>,
    mut request: Request,
    next: Next,
) -> Response {
    if listener.is_private && host_of(&request).is_some_and(|host| is_foreign(&host)) {
        let reason = format!(
            "this listener has no keys and serves only its own machine: ask it by address or as `localhost`. {}",
            listener.advice()
        );
        return (StatusCode::MISDIRECTED_REQUEST, reason).into_response();
    }
    if let Some(outsider) = listener.outsider(&request) {
        request.extensions_mut().insert(outsider);
    }
    next.run(request).await
}

impl KeylessListener {
    fn advice(&self) -> String {
        format!(
            "Point proxies and other machines at --api, which asks for keys. If a proxy or firewall already decides who may enter, add {}",
            self.open_option
        )
    }

    fn outsider(&self, request: &Request) -> Option<Outsider> {
        let site = text(request, "sec-fetch-site");
        // Another port of the same host counts as the same site.
        if site == Some("cross-site") || (self.is_private && site == Some("same-site")) {
            let reason = "a page of another site made this request, so it needs a key; to see the answer, type the address into the browser";
            return Some(Outsider {
                reason: reason.to_owned(),
                may_read_and_play: false,
            });
        }
        if !self.is_private {
            return None;
        }
        let outsider = |trace: String, may_read_and_play| Outsider {
            reason: format!(
                "this request seems to come through a proxy ({trace}), so it needs a key. {}",
                self.advice()
            ),
            may_read_and_play,
        };
        if let Some(trace) = self.trace_of_proxy(request) {
            return Some(outsider(trace, false));
        }
        let ConnectInfo(peer) = request.extensions().get()?;
        let account = self.web_accounts.of_connection(*peer, self.address)?;
        Some(outsider(
            format!("it comes from the account {account}"),
            true,
        ))
    }

    fn trace_of_proxy(&self, request: &Request) -> Option<String> {
        let mut names = request.headers().keys().map(|name| name.as_str());
        if let Some(name) =
            names.find(|name| name.starts_with("x-forwarded-") || PROXY_HEADERS.contains(name))
        {
            return Some(format!("it has the header {name}"));
        }
        // nginx before 1.29.7 speaks this version, and hardly any other client still does.
        if request.version() < Version::HTTP_11 {
            return Some("it uses HTTP/1.0".to_owned());
        }
        let host = host_of(request)?;
        if !self.is_reached_at(&host) {
            return Some("its Host is not this listener".to_owned());
        }
        let is_elsewhere = |page: &str| {
            page.parse::<Uri>()
                .ok()
                .is_none_or(|page| page.authority() != Some(&host))
        };
        [header::ORIGIN, header::REFERER]
            .into_iter()
            .find(|name| text(request, name.as_str()).is_some_and(is_elsewhere))
            .map(|name| format!("its {name} is another address"))
    }

    /// True if a direct client could have written this `Host`. Any port will do, because `ssh -L` changes it.
    fn is_reached_at(&self, host: &Authority) -> bool {
        match address_in(host) {
            _ if is_loopback_host(host.host()) => true,
            Some(address) => address.is_unspecified(),
            // The machine's own name comes with a port, and the name of an nginx `upstream` without.
            None => host.port().is_some() || self.address.port() == 80,
        }
    }
}

fn text<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    Some(request.headers().get(name)?.to_str().unwrap_or_default())
}

/// A malformed `Host` counts as a foreign name.
fn host_of(request: &Request) -> Option<Authority> {
    let host = text(request, header::HOST.as_str())?.parse();
    Some(host.unwrap_or_else(|_| Authority::from_static("host.invalid")))
}

fn address_in(host: &Authority) -> Option<IpAddr> {
    host.host().trim_matches(['[', ']']).parse().ok()
}

/// True for a domain name, whose owner could point it at loopback.
fn is_foreign(host: &Authority) -> bool {
    let name = host.host();
    let name = name.strip_suffix('.').unwrap_or(name);
    name.contains('.') && address_in(host).is_none() && !is_loopback_host(name)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::{Extension, Router, middleware};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// `headers` is `name: value` lines, separated by `|`.
    fn is_outsider(is_private: bool, headers: &str) -> bool {
        let pairs = headers.split('|').filter_map(|line| line.split_once(": "));
        let request = pairs.fold(Request::builder(), |request, (name, value)| {
            request.header(name, value)
        });
        let listener = KeylessListener {
            is_private,
            address: ([127, 0, 0, 1], 7_700).into(),
            web_accounts: Arc::default(),
            open_option: "--open",
        };
        listener
            .outsider(&request.body(Body::empty()).unwrap())
            .is_some()
    }

    #[test]
    fn local_programs_and_forwarded_ports_are_not_outsiders() {
        for headers in [
            "host: 127.0.0.1:7700",
            "host: [::1]:7700",
            "host: 0.0.0.0:7700",
            "host: gpu-7:7700",
            "host: localhost",
            "host: rift.localhost:7700|sec-fetch-site: none",
            "host: LOCALHOST:9000|origin: http://localhost:9000|referer: http://localhost:9000/play|sec-fetch-site: same-origin",
        ] {
            assert!(!is_outsider(true, headers), "{headers}");
        }
    }

    #[test]
    fn each_trace_of_a_proxy_counts_unless_the_listener_is_open() {
        for headers in [
            "host: 127.0.0.1:7700|forwarded: for=192.0.2.1",
            "host: 127.0.0.1:7700|X-Forwarded-Proto: https",
            "host: 127.0.0.1:7700|via: 1.1 squid",
            "host: 127.0.0.1:7700|origin: null",
            "host: 127.0.0.1:7700|origin: https://rift.example",
            "host: 127.0.0.1:7700|referer: http://127.0.0.1:8080/",
            "host: 127.0.0.1:7700|sec-fetch-site: same-site",
            "host: 192.0.2.1:7700",
            "host: backend",
        ] {
            assert!(is_outsider(true, headers), "{headers}");
            assert!(!is_outsider(false, headers), "{headers}");
        }
        assert!(is_outsider(false, "sec-fetch-site: cross-site"));
    }

    #[test]
    fn only_domain_names_are_foreign() {
        let is_foreign = |host| is_foreign(&Authority::from_static(host));
        assert!(
            ["a.example", "localhost.example:1", "a.notlocalhost"]
                .into_iter()
                .all(is_foreign)
        );
        assert!(
            ![
                "localhost.:1",
                "a.b.localhost",
                "gpu-7",
                "10.0.0.1:1",
                "[::1]"
            ]
            .into_iter()
            .any(is_foreign)
        );
    }

    #[tokio::test]
    async fn a_connection_from_a_web_servers_account_is_marked() {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, own) = (
            socket.local_addr().unwrap(),
            rustix::process::geteuid().as_raw(),
        );
        let listener = KeylessListener {
            is_private: true,
            address,
            web_accounts: Arc::new(WebAccounts([(own, "nginx")].into())),
            open_option: "--open",
        };
        let reason = |Extension(outsider): Extension<Outsider>| async { outsider.reason };
        let router = Router::new()
            .fallback(reason)
            .layer(middleware::from_fn_with_state(listener, screen));
        tokio::spawn(crate::connections::serve(socket, router, 4));
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        client.write_all(request).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains("from the account nginx"), "{answer}");
    }
}
