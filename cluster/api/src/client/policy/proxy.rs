//! Chooses a proxy from the environment by curl's rules.

use std::net::IpAddr;

use ipnet::IpNet;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

use super::{HttpCause, HttpFailure};

/// `HTTP_PROXY` is missing on purpose: a web server may set it from a request's header.
const FOR_HTTP: &[&str] = &["http_proxy", "all_proxy", "ALL_PROXY"];
const FOR_HTTPS: &[&str] = &["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
const EXCEPTIONS: &[&str] = &["no_proxy", "NO_PROXY"];
/// The port of a plain proxy whose address names none.
const DEFAULT_PORT: u16 = 1080;

/// The proxy for one address.
pub(super) struct ChosenProxy {
    /// The variable that names it. Errors quote this, because its value may hold a password.
    pub variable: &'static str,
    pub server: Proxy,
}

impl ChosenProxy {
    /// Returns `None` for a direct connection. `read` returns the value of a variable.
    pub fn for_url(
        url: &Uri,
        read: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, HttpFailure> {
        let first_set = |names: &[&'static str]| {
            names.iter().find_map(|name| {
                Some((*name, read(name).filter(|value| !value.trim().is_empty())?))
            })
        };
        let host = plain_host(url.host().unwrap_or_default());
        if is_loopback_host(&host)
            || first_set(EXCEPTIONS).is_some_and(|(_, list)| is_listed(&host, &list))
        {
            return Ok(None);
        }
        let is_https = url.scheme_str() == Some("https");
        let names = if is_https { FOR_HTTPS } else { FOR_HTTP };
        let Some((variable, value)) = first_set(names) else {
            return Ok(None);
        };
        let server = parse(value.trim()).ok_or_else(|| HttpFailure {
            is_at_proxy: true,
            proxy: Some(variable),
            ..HttpFailure::unsent(HttpCause::UnusableProxy)
        })?;
        Ok(Some(Self { variable, server }))
    }
}

fn parse(text: &str) -> Option<Proxy> {
    let proxy = Proxy::new(text).ok()?;
    match (proxy.protocol(), proxy.uri().port()) {
        (ProxyProtocol::Http, None) => {
            let host = proxy.uri().authority()?;
            Proxy::new(&format!("http://{host}:{DEFAULT_PORT}")).ok()
        }
        (ProxyProtocol::Http | ProxyProtocol::Https, _) => Some(proxy),
        _ => None,
    }
}

/// Returns a host in lower case, without the brackets of IPv6 and without dots at its ends.
fn plain_host(host: &str) -> String {
    host.trim_matches(['[', ']', '.']).to_ascii_lowercase()
}

/// True for a loopback address, for `localhost`, and for the names below it, which RFC 6761 reserves for loopback.
pub fn is_loopback_host(host: &str) -> bool {
    let host = plain_host(host);
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => is_in_domain(&host, "localhost"),
    }
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// True if `list`, the value of `NO_PROXY`, covers `host`. Names are not resolved.
fn is_listed(host: &str, list: &str) -> bool {
    let entries = list.split(|c: char| c == ',' || c.is_whitespace());
    let mut entries = entries.map(plain_host).filter(|entry| !entry.is_empty());
    entries.any(|entry| match host.parse::<IpAddr>() {
        _ if entry == "*" => true,
        Ok(address) => {
            let range = entry.parse::<IpNet>();
            entry.parse() == Ok(address) || range.is_ok_and(|range| range.contains(&address))
        }
        Err(_) => is_in_domain(host, &entry),
    })
}
