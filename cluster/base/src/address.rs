//! Parses node addresses: a host name or an IP address, with an optional port.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

pub const NODE_PORT: u16 = 7700;
const NAME_BYTES_MAX: usize = 253;
/// Longest DNS label (the part of a host name between two dots).
const LABEL_BYTES_MAX: usize = 63;

/// The address of a node. The dialling side resolves host names, because their IP addresses can change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostAddress {
    Ip(SocketAddr),
    /// A lower-case host name and a port.
    Name(String, u16),
}

impl From<SocketAddr> for HostAddress {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostAddressError {
    #[error(
        "an address is missing: expected a host and a port, such as node-a:7700 or 10.0.0.1:7700"
    )]
    Empty,
    #[error("`{0}` is a URL: expected a host and a port alone, such as node-a:7700")]
    Url(String),
    /// The number after the last colon could be a port or the last group of an IPv6 address.
    #[error(
        "`{address}:{port}` can be read in two ways: write [{address}]:{port} if {port} is the port, or [{address}:{port}]"
    )]
    Ambiguous {
        /// The address if the number is a port.
        address: Ipv6Addr,
        port: u16,
    },
    #[error("`{0}` is not a port: expected a number up to 65535, such as node-a:7700")]
    Port(String),
    /// The host looks like an IP address but is not a valid one.
    #[error(
        "`{0}` is not an IP address: expected one such as 10.0.0.1 or [fd00::1], or a host name"
    )]
    Ip(String),
    #[error(
        "`{0}` is not a host name: expected letters, digits, `-`, `_` and dots, such as node-a or gpu-1.example.org"
    )]
    Name(String),
}

impl FromStr for HostAddress {
    type Err = HostAddressError;

    /// The port defaults to [`NODE_PORT`].
    fn from_str(text: &str) -> Result<Self, HostAddressError> {
        Self::parse(text, NODE_PORT)
    }
}

impl HostAddress {
    pub fn port(&self) -> u16 {
        match self {
            Self::Ip(address) => address.port(),
            Self::Name(_, port) => *port,
        }
    }

    /// Parses an address whose port may be left out. Ignores surrounding whitespace.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, HostAddressError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(HostAddressError::Empty);
        }
        if text.contains('/') {
            return Err(HostAddressError::Url(text.to_owned()));
        }
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Self::Ip(address));
        }
        if let Some(inside) = text.strip_prefix('[') {
            let address = inside.strip_suffix(']').map(str::parse::<Ipv6Addr>);
            return match address {
                Some(Ok(address)) => Ok(Self::Ip((address, default_port).into())),
                _ => Err(HostAddressError::Ip(text.to_owned())),
            };
        }
        if text.matches(':').count() > 1 {
            return without_brackets(text, default_port).map(Self::Ip);
        }
        let (host, port) = match text.split_once(':') {
            Some((host, port)) => (host, parse_port(port)?),
            None => (text, default_port),
        };
        match host.parse::<IpAddr>() {
            Ok(ip) => Ok(Self::Ip((ip, port).into())),
            Err(_) => Ok(Self::Name(check_name(host)?, port)),
        }
    }
}

/// Accepts only digits, whereas `u16::from_str` also accepts a sign.
fn parse_port(text: &str) -> Result<u16, HostAddressError> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let port = text.parse().ok().filter(|_| is_number);
    port.ok_or_else(|| HostAddressError::Port(text.to_owned()))
}

/// Parses an IPv6 address without brackets. Fails if the last group could also be a port.
fn without_brackets(text: &str, default_port: u16) -> Result<SocketAddr, HostAddressError> {
    let whole = text.parse::<Ipv6Addr>().ok();
    let with_port = text.rsplit_once(':').and_then(|(address, port)| {
        let address = address.parse::<Ipv6Addr>().ok()?;
        Some((address, parse_port(port).ok()?))
    });
    match (whole, with_port) {
        (Some(_), Some((address, port))) => Err(HostAddressError::Ambiguous { address, port }),
        (Some(address), None) => Ok((address, default_port).into()),
        (None, Some(with_port)) => Ok(with_port.into()),
        (None, None) => Err(HostAddressError::Ip(text.to_owned())),
    }
}

/// Validates a host name and converts it to lower case, so that equivalent addresses compare equal.
fn check_name(host: &str) -> Result<String, HostAddressError> {
    // A trailing dot marks a fully qualified name.
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    let fits = |label: &str| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(plain)
    };
    if host.len() > NAME_BYTES_MAX || !labels.clone().all(fits) {
        return Err(HostAddressError::Name(host.to_owned()));
    }
    // Resolvers expand `10.1` to 10.0.0.1, but such input is almost certainly a typo.
    let last = labels.next_back().unwrap_or_default();
    if last.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(HostAddressError::Ip(host.to_owned()));
    }
    Ok(host.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_address_forms_parse() {
        let cases = [
            ("10.0.0.1:7700", "10.0.0.1:7700"),
            ("10.0.0.1", "10.0.0.1:7700"),
            (" node-a:7710 ", "node-a:7710"),
            ("Node_A.Example.ORG", "node_a.example.org:7700"),
            (
                "riftmesh-0.riftmesh.default.svc.cluster.local.",
                "riftmesh-0.riftmesh.default.svc.cluster.local.:7700",
            ),
            ("localhost:1", "localhost:1"),
            ("[::1]:7710", "[::1]:7710"),
            ("[fd00::1]", "[fd00::1]:7700"),
            ("::1", "[::1]:7700"),
            ("fd00::a:7fff", "[fd00::a:7fff]:7700"),
            ("1:2:3:4:5:6:7:8:7710", "[1:2:3:4:5:6:7:8]:7710"),
            ("0.0.0.0:0", "0.0.0.0:0"),
        ];
        for (text, expected) in cases {
            let address: HostAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), expected, "{text}");
            assert_eq!(expected.parse(), Ok(address), "{text}");
        }
    }

    #[test]
    fn a_wrong_address_is_refused_with_an_example() {
        let cases = [
            ("", "is missing"),
            ("http://node-a:7700", "is a URL"),
            ("::1:7700", "write [::1]:7700"),
            ("node-a:http", "`http` is not a port"),
            ("node-a:", "`` is not a port"),
            ("node-a:+1", "`+1` is not a port"),
            ("node-a:70000", "`70000` is not a port"),
            ("10.0.0.256:7700", "`10.0.0.256` is not an IP address"),
            ("7700", "`7700` is not an IP address"),
            ("a:b:c", "`a:b:c` is not an IP address"),
            ("[::1", "`[::1` is not an IP address"),
            ("node a", "`node a` is not a host name"),
            ("knoten-ä", "is not a host name"),
            ("node..a", "is not a host name"),
            ("-a", "is not a host name"),
            (":7700", "`` is not a host name"),
        ];
        for (text, expected) in cases {
            let error = match text.parse::<HostAddress>() {
                Err(error) => error.to_string(),
                Ok(address) => panic!("{text} was read as {address}"),
            };
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
