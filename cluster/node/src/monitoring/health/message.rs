//! Writes news in the form that a receiver expects.

use riftmesh_api::problem::Severity;
use riftmesh_base::Millis;
use serde_json::json;

use super::notified::ProblemNews;
use super::tracker::ProblemKey;
use crate::runtime::settings::SettingValue;

/// Leaves room for the last line below Discord's limit of 2,000 characters, the lowest of all receivers.
const TEXT_BYTES_MAX: usize = 1_900;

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
    use riftmesh_api::problem::ProblemKind;
    use serde_json::Value;

    use super::*;
    use crate::monitoring::health::tracker::RuleFinding;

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
        assert_eq!(render("ntfy.sh", 1).body, text);
        assert!(
            render("ntfy.sh", 1)
                .headers
                .contains(&("Priority", "urgent"))
        );
        assert_eq!(
            body("hooks.slack.com", 1),
            json!({ "text": text.replace("<!here>", "&lt;!here&gt;") })
        );
        assert_eq!(
            body("discord.com", 1),
            json!({ "content": text, "allowed_mentions": { "parse": [] } })
        );
        assert_eq!(
            body("localhost", 1)["resolved"],
            json!([{ "code": "clock-skew", "subject": "v2" }])
        );
    }

    #[test]
    fn long_news_is_cut_in_text_and_whole_in_json() {
        let body = body("localhost", 100);
        let text = body["text"].as_str().unwrap();
        assert!(
            text.len() <= 2_000 && text.ends_with("more: `riftmesh status --all`"),
            "{text}"
        );
        assert_eq!(body["firing"].as_array().unwrap().len(), 100);
    }
}
