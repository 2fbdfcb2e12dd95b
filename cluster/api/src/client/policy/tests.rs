//! Tests the choice of a proxy, `Retry-After` and the certificates that are accepted.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;

/// Returns the variable and the port of the proxy for `url`. `variables` is `NAME=VALUE;NAME=VALUE`.
fn chosen(url: &str, variables: &str) -> String {
    let read = |name: &str| {
        let mut pairs = variables.split(';').filter_map(|pair| pair.split_once('='));
        Some(pairs.find(|(known, _)| *known == name)?.1.to_owned())
    };
    match ChosenProxy::for_url(&url.parse().unwrap(), read) {
        Ok(Some(proxy)) => format!("{} {}", proxy.variable, proxy.server.port()),
        Ok(None) => "direct".to_owned(),
        Err(failure) => failure.to_string(),
    }
}

#[test]
fn the_proxy_is_chosen_by_scheme() {
    let (http, https) = ("http://a.test", "https://a.test");
    for (url, variables, expected) in [
        (http, "https_proxy=p:1;http_proxy=p:2", "http_proxy 2"),
        (http, "HTTP_PROXY=p:1;HTTPS_PROXY=p:2", "direct"),
        (https, "http_proxy=p:1;HTTP_PROXY=p:2", "direct"),
        (https, "HTTPS_PROXY=p:1;https_proxy=p:2", "https_proxy 2"),
        (
            https,
            "https_proxy=;ALL_PROXY=http://u:s@p/",
            "ALL_PROXY 1080",
        ),
        (
            https,
            "ALL_PROXY=socks5://p;HTTPS_PROXY=p:1",
            "HTTPS_PROXY 1",
        ),
        ("http://app.localhost", "all_proxy=p:1", "direct"),
        ("http://[::1]:9", "all_proxy=p:1", "direct"),
    ] {
        assert_eq!(chosen(url, variables), expected, "{url} {variables}");
    }
    let socks = chosen("https://a.test", "ALL_PROXY=socks5://u:s3cret@p");
    assert!(
        socks.contains("ALL_PROXY") && socks.contains("SOCKS") && !socks.contains("s3cret"),
        "{socks}"
    );
}

#[test]
fn no_proxy_takes_spaces_domains_and_ranges() {
    let list =
        "all_proxy=p:1;NO_PROXY=one.test, Two.test .three.test,10.0.0.0/8,,fd00::/8,192.0.2.1,2.2";
    let is_direct = |host: &str| chosen(&format!("https://{host}/"), list) == "direct";
    for host in "two.test a.TWO.test. three.test:8 10.1.2.3 [fd00::1] 192.0.2.1".split(' ') {
        assert!(is_direct(host), "{host}");
    }
    for host in "none.test two.test.other 11.0.0.1 192.0.2.2 [fe00::1]".split(' ') {
        assert!(!is_direct(host), "{host}");
    }
    assert_eq!(
        chosen("https://a.test", "all_proxy=p:1;no_proxy=*"),
        "direct"
    );
}

#[test]
fn retry_after_holds_seconds_or_a_date() {
    let read = |text: &str| {
        let response = Response::builder().header("retry-after", text);
        retry_after(&response.body(()).unwrap())
    };
    assert_eq!(read("120"), Some(Duration::from_secs(120)));
    assert_eq!(read("0.5"), Some(Duration::from_millis(500)));
    assert_eq!(read("Sun, 06 Nov 1994 08:49:37 GMT"), Some(Duration::ZERO));
    assert!(read("Fri, 01 Jan 2100 00:00:00 GMT") > Some(Duration::from_secs(3_600)));
    for wrong in ["", "-1", "soon", "inf", "1e99"] {
        assert_eq!(read(wrong), None, "{wrong}");
    }
}

type Identity = (CertificateDer<'static>, KeyPair);

/// Makes a self-signed authority, as `openssl req -x509` does, or a certificate from an authority that nobody knows.
fn identity(name: &str, years: [i32; 2], is_self_signed: bool) -> Identity {
    let key = KeyPair::generate().unwrap();
    let mut own = CertificateParams::new([name.to_owned()]).unwrap();
    [own.not_before, own.not_after] = years.map(|year| date_time_ymd(year, 1, 1));
    let certificate = if is_self_signed {
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        own.self_signed(&key)
    } else {
        let mut authority = CertificateParams::default();
        authority
            .distinguished_name
            .push(rcgen::DnType::CommonName, "authority");
        own.signed_by(&key, &Issuer::new(authority, KeyPair::generate().unwrap()))
    };
    (certificate.unwrap().der().clone(), key)
}

/// Sends a request to a server with this identity, and trusts only `trusted`.
fn visit((certificate, key): &Identity, trusted: &Identity) -> Result<(), HttpCause> {
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let client = super::trust::ClientTrust::load(None).unwrap().config;
    let config = ServerConfig::builder_with_provider(Arc::clone(client.crypto_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let (config, chain) = (config.with_no_client_auth(), vec![certificate.clone()]);
    let config = config.with_single_cert(chain, key.into()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let session = ServerConnection::new(Arc::new(config)).unwrap();
        let mut stream = StreamOwned::new(session, listener.accept()?.0);
        stream
            .read(&mut [0; 4_096])
            .and_then(|_| stream.write_all(b"HTTP/1.1 204 -\r\n\r\n"))
    });
    let agent = direct_agent(Some(&TrustRoots(vec![trusted.0.clone()])));
    agent.get(url).call().map(drop).map_err(|error| {
        let failure = HttpFailure::from(error);
        assert!(!failure.may_have_arrived(), "{failure}");
        failure.cause
    })
}

#[test]
fn a_listed_certificate_is_accepted_with_its_names_and_dates() {
    for is_self_signed in [true, false] {
        for (name, years, expected) in [
            ("127.0.0.1", [2020, 2200], Ok(())),
            ("other.test", [2020, 2200], Err(HttpCause::WrongName)),
            ("127.0.0.1", [2020, 2021], Err(HttpCause::Expired)),
            ("127.0.0.1", [2199, 2200], Err(HttpCause::NotYetValid)),
        ] {
            let server = identity(name, years, is_self_signed);
            assert_eq!(visit(&server, &server), expected, "{is_self_signed}");
        }
        let [server, twin] = [0, 1].map(|_| identity("127.0.0.1", [2020, 2200], is_self_signed));
        assert_eq!(visit(&server, &twin), Err(HttpCause::Untrusted(None)));
    }
}
