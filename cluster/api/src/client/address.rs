//! Parses the HTTP addresses of nodes from user input.

use std::net::SocketAddr;

use riftmesh_base::text::printable;
use riftmesh_base::{HostAddress, NODE_PORT};

use crate::keys::KEY_PREFIX;

/// The default port of a URL.
const URL_PORT: u16 = 80;
/// The default port of a URL with TLS.
const TLS_PORT: u16 = 443;
/// A longer word that begins like a key is taken for one, and not for a host name.
const NAME_MAX: usize = 32;
const HTTPS: &str = "https://";
const EXAMPLE: &str = "host:port, such as 127.0.0.1:7700";

/// Parses a list of addresses, separated by commas or whitespace, into `host:port` form. A bare host gets port 7700,
/// and `http://host:port/` is the same as `host:port`. An address that starts with `https://` keeps that prefix.
///
/// # Errors
/// Names the invalid address, unless it may hold a secret, and shows the correct form.
pub fn parse_addresses(text: &str) -> Result<Vec<String>, String> {
    if may_hold_secret(text) {
        return Err(format!(
            "an address takes no user, password or key; write {EXAMPLE}, and give the key with --key or RIFTMESH_KEY"
        ));
    }
    let parts = text.split(|c: char| c == ',' || c.is_whitespace());
    let addresses = parts.filter(|part| !part.is_empty()).map(parse_address);
    let addresses: Vec<_> = addresses.collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(format!("no node is named; write {EXAMPLE}"));
    }
    Ok(addresses)
}

/// Looks at the whole list, because a password may contain a separator.
fn may_hold_secret(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.contains('@') || words.any(|word| word.starts_with(KEY_PREFIX) && word.len() > NAME_MAX)
}

/// Returns the URL of `path` at a parsed address.
pub(super) fn url(address: &str, path: &str) -> String {
    let has_scheme = address.starts_with(HTTPS);
    format!("{}{address}{path}", if has_scheme { "" } else { "http://" })
}

/// True if nobody on the network can read what is sent to a parsed address.
pub(super) fn is_private(address: &str) -> bool {
    let is_loopback = |socket: SocketAddr| socket.ip().to_canonical().is_loopback();
    address.starts_with(HTTPS)
        || address.to_ascii_lowercase().starts_with("localhost:")
        || address.parse().is_ok_and(is_loopback)
}

fn parse_address(text: &str) -> Result<String, String> {
    let wrong = |right: &str| format!("{text:?} is not the address of a node; {right}");
    let (prefix, rest, port) = match text.split_once("://") {
        None => ("", text, NODE_PORT),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => ("", rest, URL_PORT),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (HTTPS, rest, TLS_PORT),
        Some((scheme, _)) => {
            return Err(format!(
                "{text:?}: nodes answer HTTP, not {scheme}; write {EXAMPLE}"
            ));
        }
    };
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (place, path) = rest.split_at(end);
    let address = host_and_port(place, port).map_err(|right| wrong(&right))?;
    let address = format!("{prefix}{address}");
    match path {
        "" | "/" => Ok(address),
        _ => Err(wrong(&format!("write {address}"))),
    }
}

/// Parses `place`, with `port` as the default. The error suggests the right form.
fn host_and_port(place: &str, port: u16) -> Result<HostAddress, String> {
    if let Ok(port @ 1..) = place.trim_start_matches(':').parse::<u16>()
        && !place.starts_with("::")
    {
        return Err(format!("write 127.0.0.1:{port}"));
    }
    match HostAddress::parse(place, port) {
        Ok(address) if address.port() == 0 => Err(format!("write {EXAMPLE}")),
        Ok(address) => Ok(address),
        Err(error) => Err(printable(&error.to_string()).into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_address_forms_are_accepted() {
        let cases = [
            ("127.0.0.1:7900", "127.0.0.1:7900"),
            ("http://127.0.0.1:7900", "127.0.0.1:7900"),
            ("HTTP://127.0.0.1:7900/", "127.0.0.1:7900"),
            ("127.0.0.1:7900/", "127.0.0.1:7900"),
            ("127.0.0.1", "127.0.0.1:7700"),
            ("http://cluster.example/", "cluster.example:80"),
            ("LOCALHOST:7900", "localhost:7900"),
            ("gpu_1.lan.:7900", "gpu_1.lan.:7900"),
            (" 127.0.0.1:7900\r\n", "127.0.0.1:7900"),
            ("[::1]:7900", "[::1]:7900"),
            ("http://[::1]:7900/", "[::1]:7900"),
            ("[::1]", "[::1]:7700"),
            ("::1", "[::1]:7700"),
            ("a:1, b:2", "a:1 b:2"),
            ("a:1,", "a:1"),
            (
                "HTTPS://a/,https://[::1]:2",
                "https://a:443 https://[::1]:2",
            ),
            (",a:1\nb:2\n", "a:1 b:2"),
        ];
        for (typed, read) in cases {
            let addresses = parse_addresses(typed).map(|all| all.join(" "));
            assert_eq!(addresses.as_deref(), Ok(read), "{typed:?}");
        }
    }

    #[test]
    fn a_wrong_address_is_refused_with_the_right_form() {
        let cases = [
            ("::1:7900", "write [::1]:7900"),
            ("http://127.0.0.1:7900/v1/progress", "write 127.0.0.1:7900"),
            ("7900", "write 127.0.0.1:7900"),
            (":7900", "write 127.0.0.1:7900"),
            ("ftp://127.0.0.1:7900", "nodes answer HTTP, not ftp"),
            ("", "no node is named"),
            (" , ", "no node is named"),
            ("a:", "is not a port"),
            ("a:0", EXAMPLE),
            ("a:+1", "is not a port"),
            ("a:65536", "is not a port"),
            ("a:1:2", "is not an IP address"),
            ("[::1", "is not an IP address"),
            ("[::1]7900", "is not an IP address"),
            ("me@a:1", EXAMPLE),
            ("\u{feff}127.0.0.1:7900", "\\u{feff}127.0.0.1:7900"),
            ("a:1,http://", "an address is missing"),
        ];
        for (typed, expected) in cases {
            let refused = parse_addresses(typed).unwrap_err();
            assert!(refused.contains(expected), "{typed:?}: {refused}");
        }
    }

    #[test]
    fn a_secret_in_an_address_is_not_quoted() {
        let secret = "c7".repeat(32);
        let key = format!("rmk_{}_{secret}", "1b".repeat(8));
        for typed in [
            format!("https://x:{key}@a:7443"),
            format!("ftp://x:{secret}/,y@a"),
            format!("https://a:7443/?key={key}"),
            key,
        ] {
            let refused = parse_addresses(&typed).unwrap_err();
            assert!(refused.contains("--key") && !refused.contains(&secret));
        }
    }

    #[test]
    fn only_tls_and_loopback_are_private() {
        for address in ["https://a:1", "127.0.0.2:1", "[::1]:1", "LOCALHOST:1"] {
            assert!(is_private(address), "{address}");
        }
        for address in [
            "a:1",
            "10.0.0.1:1",
            "localhost.example:1",
            "127.0.0.1.example:1",
        ] {
            assert!(!is_private(address), "{address}");
        }
    }
}
