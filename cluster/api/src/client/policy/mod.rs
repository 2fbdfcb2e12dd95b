//! The rules for every HTTP request that leaves riftmesh, whether for a node or for a webhook.
//!
//! - HTTPS trusts the system's authorities and Mozilla's, or only the given [`TrustRoots`].
//! - A request for a node takes no proxy: a web proxy may not reach the cluster's network, and could read every order.
//!   A request for another server follows the proxy variables as curl does, except on loopback.
//! - A failure is an [`HttpFailure`], which names its cause and no part of the address.

mod connector;
mod failure;
mod proxy;
#[cfg(test)]
mod tests;
mod trust;

use std::time::Duration;

use percent_encoding::percent_decode_str;
use riftmesh_base::time::wall_clock;
use ureq::config::ConfigBuilder;
use ureq::http::{Response, StatusCode, Uri, header};
use ureq::typestate::AgentScope;

pub use self::failure::{HttpCause, HttpFailure};
use self::proxy::ChosenProxy;
pub use self::proxy::is_loopback_host;
use super::TrustRoots;

/// The response of a server outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PostReceipt {
    /// The HTTP status.
    pub status: StatusCode,
    /// The pause that the server asks for.
    pub retry_after: Option<Duration>,
    /// The variable that names the proxy, if the response may be the proxy's own.
    pub proxy: Option<&'static str>,
}

fn config() -> ConfigBuilder<AgentScope> {
    ureq::Agent::config_builder()
        .http_status_as_error(false)
        .user_agent("riftmesh")
        .proxy(None)
}

/// Returns an agent for requests to nodes.
pub(super) fn direct_agent(roots: Option<&TrustRoots>) -> ureq::Agent {
    connector::agent(config().build(), roots.cloned())
}

/// Returns the TLS settings for a server outside the cluster, which trust the system's authorities and Mozilla's.
///
/// # Errors
/// Fails if the TLS library supports none of its own default versions.
pub fn public_tls() -> Result<std::sync::Arc<rustls::ClientConfig>, rustls::Error> {
    Ok(trust::ClientTrust::load(None)?.config)
}

/// Posts `body` to a server outside the cluster, without following redirects. A user and password in `url` are sent as
/// basic authentication.
///
/// # Errors
/// Fails if no response arrives within `deadline`.
pub fn post(
    url: &Uri,
    headers: &[(&str, &str)],
    body: &str,
    deadline: Duration,
) -> Result<PostReceipt, HttpFailure> {
    let proxy = ChosenProxy::for_url(url, |name| std::env::var(name).ok())?;
    let variable = proxy.as_ref().map(|proxy| proxy.variable);
    let config = config()
        .timeout_global(Some(deadline))
        .max_redirects(0)
        .proxy(proxy.map(|proxy| proxy.server));
    let agent = connector::agent(config.build(), None);
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    let path = path.trim_prefix('/');
    let scheme = url.scheme_str().unwrap_or("http");
    let mut request = agent.post(format!("{scheme}://{}/{path}", split_authority(url).1));
    if let Some(credentials) = basic_credentials(url) {
        request = request.header(header::AUTHORIZATION, credentials);
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = request.send(body).map_err(|error| HttpFailure {
        proxy: variable,
        ..error.into()
    })?;
    Ok(PostReceipt {
        status: response.status(),
        retry_after: retry_after(&response),
        // HTTPS goes through a tunnel, in which only the server answers.
        proxy: variable.filter(|_| scheme == "http"),
    })
}

/// Reads `Retry-After`, which holds seconds or a date.
pub(super) fn retry_after<B>(response: &Response<B>) -> Option<Duration> {
    let value = response.headers().get(header::RETRY_AFTER)?;
    let text = value.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let date = chrono::DateTime::parse_from_rfc2822(text).ok()?;
    let millis = u64::try_from(date.timestamp_millis()).ok()?;
    Some(Duration::from_millis(millis.saturating_sub(wall_clock().0)))
}

/// Splits the authority of `url` into its user information and the rest.
fn split_authority(url: &Uri) -> (Option<&str>, &str) {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    authority
        .rsplit_once('@')
        .map_or((None, authority), |(user, rest)| (Some(user), rest))
}

fn basic_credentials(url: &Uri) -> Option<String> {
    let written = split_authority(url).0?;
    let (user, password) = written.split_once(':').unwrap_or((written, ""));
    let pair: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
    Some(format!("Basic {}", data_encoding::BASE64.encode(&pair)))
}
