//! Posts a message. The address is a secret, so no error from here contains any part of it.

use std::time::Duration;

use ureq::http::Uri;

use super::message::{MessageFormat, WebhookMessage};
use crate::protocol::SecretText;

/// Sealed, an address of this length still fits a setting.
const ADDRESS_BYTES_MAX: usize = 2_048;

/// A valid address of a webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    address: SecretText,
    format: MessageFormat,
    is_local: bool,
}

impl Webhook {
    /// The deadline of a delivery.
    pub const TIMEOUT: Duration = Duration::from_secs(5);

    /// Parses an address, ignoring white space around it. Returns `None` if it is not one HTTP or HTTPS address.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let uri: Uri = text.parse().ok()?;
        let host = uri
            .host()
            .filter(|host| !host.is_empty())?
            .to_ascii_lowercase();
        let ip = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        (matches!(uri.scheme_str()?, "http" | "https") && text.len() <= ADDRESS_BYTES_MAX).then(
            || Self {
                address: text.to_owned().into(),
                format: MessageFormat::of_host(&host),
                is_local: host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback()),
            },
        )
    }

    /// Exposes the secret.
    pub fn address(&self) -> &str {
        self.address.as_str()
    }

    /// Returns the form of message that the address's host is known to expect.
    pub fn format(&self) -> MessageFormat {
        self.format
    }

    /// Delivers a message, blocking for at most [`Webhook::TIMEOUT`].
    ///
    /// # Errors
    /// Fails unless the receiver answers with a 2xx status. Redirects are not followed.
    pub fn post(&self, message: &WebhookMessage) -> Result<(), String> {
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(Self::TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(ureq::Proxy::try_from_env().filter(|_| !self.is_local))
            .user_agent("riftmesh")
            .build();
        let mut request = ureq::Agent::from(config).post(self.address());
        for (name, value) in &message.headers {
            request = request.header(*name, *value);
        }
        // The libraries log the address at their debug and trace levels.
        let quiet = tracing::subscriber::NoSubscriber::default();
        Err(
            match tracing::subscriber::with_default(quiet, || request.send(&message.body)) {
                Ok(response) if response.status().is_success() => return Ok(()),
                Ok(response) => format!("it answered {}", response.status()),
                Err(ureq::Error::Timeout(_)) => {
                    format!("it did not answer within {:?}", Self::TIMEOUT)
                }
                Err(ureq::Error::Io(error)) if error.raw_os_error().is_some() => {
                    error.kind().to_string()
                }
                Err(_) => "its host name, its certificate or its answer is not valid".to_owned(),
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_http_address_is_accepted() {
        let webhook = Webhook::parse("\r\n http://127.0.0.1:1/s3cret\r\n\r\n").unwrap();
        assert_eq!(webhook.address(), "http://127.0.0.1:1/s3cret");
        assert!(!format!("{webhook:?}").contains("s3cret"));
        let long = format!("http://127.0.0.1/{}", "x".repeat(ADDRESS_BYTES_MAX));
        for wrong in [
            "",
            "127.0.0.1/x",
            "ftp://127.0.0.1/x",
            "http://",
            "http://127.0.0.1/a\nhttp://127.0.0.1/b",
            &long,
        ] {
            assert_eq!(Webhook::parse(wrong), None, "{wrong}");
        }
    }
}
