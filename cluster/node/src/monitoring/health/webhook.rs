//! Writes news in the form that a receiver expects, and posts it. The address is a secret, so no error from here
//! contains any part of it.

use std::time::Duration;

use riftmesh_api::client::policy::{self, HttpCause, HttpFailure, PostReceipt};
use riftmesh_api::problem::Severity;
use riftmesh_base::Millis;
use serde_json::json;
use ureq::http::Uri;

use super::notifier::ProblemNews;
use super::tracker::ProblemKey;
use crate::peers::protocol::SecretText;
use crate::runtime::settings::SettingValue;

/// Sealed, an address of this length still fits a setting.
const ADDRESS_BYTES_MAX: usize = 2_048;

/// Leaves room for the last line below Discord's limit of 2,000 characters, the lowest of all receivers.
const TEXT_BYTES_MAX: usize = 1_900;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    address: SecretText,
    format: MessageFormat,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
            ..Self::default()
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

    /// Returns the form of message that is set, or else the one that the address's host is known to expect.
    pub fn format(&self, set: Option<MessageFormat>) -> MessageFormat {
        set.unwrap_or(self.format)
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageFormat {
    Json,
    Slack,
    Discord,
    Ntfy,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookMessage {
    pub headers: Vec<(&'static str, &'static str)>,
    pub body: String,
}

impl SettingValue for MessageFormat {
    const TAKES: &'static str = "json, slack, discord or ntfy";

    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "json" => Ok(Self::Json),
            "slack" => Ok(Self::Slack),
            "discord" => Ok(Self::Discord),
            "ntfy" => Ok(Self::Ntfy),
            _ => Err(format!("expected {}", Self::TAKES)),
        }
    }

    fn text(self) -> Option<String> {
        Some(format!("{self:?}").to_lowercase())
    }
}

impl MessageFormat {
    /// Chooses the form by a host name in lower case.
    pub fn of_host(host: &str) -> Self {
        let is_below = |domain| {
            host.strip_suffix(domain)
                .is_some_and(|rest: &str| rest.is_empty() || rest.ends_with('.'))
        };
        match host {
            "hooks.slack.com" => Self::Slack,
            _ if is_below("discord.com") || is_below("discordapp.com") => Self::Discord,
            _ if host.starts_with("ntfy.") => Self::Ntfy,
            _ => Self::Json,
        }
    }

    /// Writes the message of voter `sender`. Names and errors come from workers, so they must not mention anybody.
    pub fn render(self, cluster: &str, sender: &str, news: &ProblemNews) -> WebhookMessage {
        self.wrap(text(cluster, sender, news), cluster, sender, news)
    }

    pub fn render_test(self, cluster: &str, sender: &str) -> WebhookMessage {
        let text = format!("riftmesh cluster {cluster:.8}: a test message from {sender}");
        self.wrap(text, cluster, sender, &ProblemNews::default())
    }

    fn wrap(self, text: String, cluster: &str, sender: &str, news: &ProblemNews) -> WebhookMessage {
        let body = match self {
            Self::Ntfy => return ntfy(text, news),
            Self::Slack => {
                json!({ "text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;") })
            }
            Self::Discord => json!({ "content": text, "allowed_mentions": { "parse": [] } }),
            Self::Json => {
                let entry =
                    |(code, subject): &ProblemKey| json!({ "code": code, "subject": subject });
                let resolved = Vec::from_iter(news.resolved.iter().map(entry));
                json!({ "cluster": cluster, "sender": sender, "text": text, "firing": news.firing, "resolved": resolved })
            }
        };
        WebhookMessage {
            headers: vec![("Content-Type", "application/json")],
            body: body.to_string(),
        }
    }
}

fn ntfy(body: String, news: &ProblemNews) -> WebhookMessage {
    let priority = match news.firing.iter().map(|problem| problem.severity).max() {
        Some(Severity::Critical) => "urgent",
        Some(_) => "high",
        None => "default",
    };
    let headers = vec![
        ("Content-Type", "text/plain; charset=utf-8"),
        ("Title", "riftmesh"),
        ("Priority", priority),
    ];
    WebhookMessage { headers, body }
}

fn text(cluster: &str, sender: &str, news: &ProblemNews) -> String {
    let firing = news.firing.iter().map(|problem| {
        let (severity, age) = (problem.severity.name(), Millis(problem.age_ms));
        let (code, summary, advice) = (problem.code, &problem.summary, &problem.advice);
        format!("{severity} {code} for {age}: {summary}\n  {advice}")
    });
    let resolved = news.resolved.iter();
    let resolved = resolved.map(|(code, subject)| format!("resolved {code}: {subject}"));
    let mut lines = firing.chain(resolved).peekable();
    let mut text = format!("riftmesh cluster {cluster:.8}, as {sender} sees it");
    while let Some(line) = lines.next_if(|line| text.len() + line.len() < TEXT_BYTES_MAX) {
        text.extend(["\n", &line]);
    }
    match lines.count() {
        0 => text,
        more => format!("{text}\nand {more} more: `riftmesh status --all`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tracker::RuleFinding;
    use riftmesh_api::problem::ProblemKind;
    use serde_json::Value;

    #[test]
    fn discord_is_asked_to_confirm() {
        for (address, added) in [
            ("discord.com/1/x", "?wait=true"),
            ("ptb.discord.com/1/x?thread_id=2", "&wait=true"),
            ("canary.discordapp.com/1/x", "?wait=true"),
            ("discord.com/1/x?wait=false", ""),
            ("notdiscord.com/x", ""),
        ] {
            let address = format!("https://{address}");
            let url = Webhook::parse(&address).unwrap().url().unwrap();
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

    fn render(host: &str, problems: usize) -> WebhookMessage {
        let problem = RuleFinding::new(ProblemKind::DiskFull, "w", "<!here> is full", "make room")
            .into_problem();
        let news = ProblemNews {
            firing: vec![problem; problems],
            resolved: vec![(ProblemKind::ClockSkew, "v2".to_owned())],
        };
        MessageFormat::of_host(host).render("0123456789", "v1", &news)
    }

    fn body(host: &str, problems: usize) -> Value {
        serde_json::from_str(&render(host, problems).body).unwrap()
    }

    #[test]
    fn each_receiver_gets_its_form() {
        let text = "riftmesh cluster 01234567, as v1 sees it\ncritical disk-full for 0ms: <!here> is full\n  make room\n\
                    resolved clock-skew: v2";
        let ntfy = render("ntfy.sh", 1);
        assert_eq!(ntfy.body, text);
        assert!(ntfy.headers.contains(&("Priority", "urgent")));
        let slack = json!({ "text": text.replace("<!here>", "&lt;!here&gt;") });
        assert_eq!(body("hooks.slack.com", 1), slack);
        let discord = json!({ "content": text, "allowed_mentions": { "parse": [] } });
        assert_eq!(body("discord.com", 1), discord);
        let resolved = json!([{ "code": "clock-skew", "subject": "v2" }]);
        assert_eq!(body("localhost", 1)["resolved"], resolved);
    }

    #[test]
    fn long_news_is_cut_in_text_and_whole_in_json() {
        let body = body("localhost", 100);
        let text = body["text"].as_str().unwrap();
        assert!(text.len() <= 2_000, "{text}");
        assert!(text.ends_with("more: `riftmesh status --all`"), "{text}");
        assert_eq!(body["firing"].as_array().unwrap().len(), 100);
    }
}
