//! Posts a message. The address is a secret, so no error from here contains any part of it.

use std::time::Duration;

use riftmesh_api::client::policy::{self, HttpCause, HttpFailure, PostReceipt};
use riftmesh_base::Millis;
use ureq::http::Uri;

use super::message::{MessageFormat, WebhookMessage};
use crate::peers::protocol::SecretText;

/// Sealed, an address of this length still fits a setting.
const ADDRESS_BYTES_MAX: usize = 2_048;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    address: SecretText,
    format: MessageFormat,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryFailure {
    pub reason: String,
    pub retry_after: Option<Duration>,
    /// True if the receiver got the message and did not answer in time, so that a retry may repeat it.
    pub is_unanswered: bool,
}

impl From<String> for DeliveryFailure {
    fn from(reason: String) -> Self {
        Self {
            reason,
            retry_after: None,
            is_unanswered: false,
        }
    }
}

impl From<HttpFailure> for DeliveryFailure {
    fn from(failure: HttpFailure) -> Self {
        let is_unanswered = failure.cause == HttpCause::Timeout && failure.may_have_arrived();
        let timeout = Millis::from(Webhook::TIMEOUT);
        let advice = match failure.cause {
            _ if is_unanswered => &format!("; it had {timeout}, and may have the message"),
            HttpCause::Untrusted(_) => {
                "; add its authority to the system's, or start the voters with SSL_CERT_FILE"
            }
            _ if failure.is_at_proxy => {
                "; correct the voter's variable, or list the receiver in NO_PROXY"
            }
            HttpCause::NotTls => "; begin its address with http: or use another port",
            _ => "",
        };
        Self {
            is_unanswered,
            ..format!("{failure}{advice}").into()
        }
    }
}

impl From<PostReceipt> for DeliveryFailure {
    fn from(receipt: PostReceipt) -> Self {
        let status = receipt.status;
        let who = receipt.proxy.map_or("it".to_owned(), |variable| {
            format!("it or the proxy in {variable}")
        });
        let advice = match status.as_u16() {
            300..400 => "; redirects are not followed, so set the final address",
            400 | 415 | 422 => "; check notify.format",
            401 | 403 | 404 | 410 => "; check that its address is still valid",
            _ => "",
        };
        Self {
            retry_after: receipt.retry_after,
            ..format!("{who} answered {status}{advice}").into()
        }
    }
}

impl Webhook {
    /// The deadline of a delivery. It outlasts the wait for two dead name servers.
    pub const TIMEOUT: Duration = Duration::from_secs(20);

    /// Parses an address, ignoring white space around it. Returns `None` if it is not one HTTP or HTTPS address.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let uri: Uri = text.parse().ok()?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        let is_web = matches!(uri.scheme_str()?, "http" | "https");
        (is_web && text.len() <= ADDRESS_BYTES_MAX).then(|| Self {
            address: text.to_owned().into(),
            format: MessageFormat::of_host(&host.to_ascii_lowercase()),
        })
    }

    /// Exposes the secret.
    pub fn address(&self) -> &str {
        self.address.as_str()
    }

    /// Returns the form of message that the address's host is known to expect.
    pub fn format(&self) -> MessageFormat {
        self.format
    }

    /// Delivers a message within [`Webhook::TIMEOUT`]. Only a 2xx status is a success, and redirects are not followed.
    pub async fn deliver(&self, message: WebhookMessage) -> Result<(), DeliveryFailure> {
        let url = self.url().ok_or(HttpCause::BadAddress.to_string())?;
        let post = move || policy::post(&url, &message.headers, &message.body, Self::TIMEOUT);
        // The libraries log the address at their debug and trace levels.
        let quiet = tracing::subscriber::NoSubscriber::default();
        let posting =
            tokio::task::spawn_blocking(move || tracing::subscriber::with_default(quiet, post));
        match posting.await.map_err(|error| error.to_string())?? {
            receipt if receipt.status.is_success() => Ok(()),
            receipt => Err(receipt.into()),
        }
    }

    /// Returns the address to post to. Without `wait=true`, Discord answers before it has saved the message.
    fn url(&self) -> Option<Uri> {
        let url: Uri = self.address().parse().ok()?;
        let mut pairs = url.query().unwrap_or_default().split('&');
        let has_wait = pairs.any(|pair| pair.starts_with("wait="));
        if self.format != MessageFormat::Discord || has_wait {
            return Some(url);
        }
        let separator = if url.query().is_some() { '&' } else { '?' };
        format!("{url}{separator}wait=true").parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discord_is_asked_to_confirm() {
        for (address, added) in [
            ("https://discord.com/api/webhooks/1/x", "?wait=true"),
            (
                "https://ptb.discord.com/api/webhooks/1/x?thread_id=2",
                "&wait=true",
            ),
            (
                "https://canary.discordapp.com/api/webhooks/1/x",
                "?wait=true",
            ),
            ("https://discord.com/api/webhooks/1/x?wait=false", ""),
            ("https://notdiscord.com/x", ""),
        ] {
            let url = Webhook::parse(address).unwrap().url().unwrap();
            assert_eq!(url.to_string(), format!("{address}{added}"));
        }
    }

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
