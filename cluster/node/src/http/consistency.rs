//! The `?read=` parameter of HTTP queries, which selects the read consistency.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Query as UrlQuery};
use axum::http::Uri;
use axum::http::request::Parts;
use riftmesh_api::answers::{Query, ReadConsistency};
use riftmesh_httpd::answer::{AnswerError, RawAnswer, json};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::HttpHandlers;
use crate::jobs::lookup::Viewer;
use crate::queries::QueryService;

/// An extractor that answers a `GET` at the requested consistency. It removes `read` from the query string, so it must
/// precede extractors that parse the rest.
pub struct Reader {
    queries: Arc<QueryService>,
    pub(super) consistency: ReadConsistency,
    /// The caller, if it has sent `Prefer: tasks` and its key may see any.
    pub(super) viewer: Option<Viewer>,
}

impl Reader {
    pub async fn answer(&self, query: Query) -> Result<String, AnswerError> {
        let (viewer, consistency) = (self.viewer.clone(), self.consistency);
        self.queries.answer_to(viewer, query, consistency).await
    }

    pub async fn respond(&self, query: Query) -> RawAnswer {
        self.answer(query).await.map(json)
    }
}

impl FromRequestParts<HttpHandlers> for Reader {
    type Rejection = AnswerError;

    async fn from_request_parts(
        parts: &mut Parts,
        node: &HttpHandlers,
    ) -> Result<Self, AnswerError> {
        let (preferences, mut viewer) = (parts.headers.get_all("prefer"), None);
        if preferences.iter().any(|it| it == "tasks") {
            viewer = Viewer::from_request_parts(parts, node).await.ok();
        }
        Ok(Self {
            viewer,
            queries: Arc::clone(&node.queries),
            consistency: take_consistency(&mut parts.uri).map_err(AnswerError::Invalid)?,
        })
    }
}

fn take_consistency(uri: &mut Uri) -> Result<ReadConsistency, String> {
    let given = take_parameter::<ReadParameter>(uri, "read")?;
    given.map_or(Ok(ReadConsistency::default()), |it| it.read.parse())
}

/// Removes a parameter from `uri`, and returns the struct that has it as its only field. The value is percent-decoded,
/// because some clients escape a colon.
pub(super) fn take_parameter<T: DeserializeOwned>(
    uri: &mut Uri,
    name: &str,
) -> Result<Option<T>, String> {
    let pairs = uri.query().into_iter().flat_map(|query| query.split('&'));
    let is_named = |pair: &&str| pair.split_once('=').is_some_and(|(key, _)| key == name);
    let (named, rest): (Vec<_>, Vec<_>) = pairs.partition(is_named);
    let parse = |text: String| text.parse().map_err(|error| format!("{text}: {error}"));
    let alone: Uri = match named[..] {
        [] => return Ok(None),
        [pair] => parse(format!("/?{pair}"))?,
        [..] => return Err(format!("`{name}` is given more than once")),
    };
    *uri = parse(format!("{}?{}", uri.path(), rest.join("&")))?;
    let UrlQuery(given) = UrlQuery::try_from_uri(&alone).map_err(|it| format!("{alone}: {it}"))?;
    Ok(Some(given))
}

/// The query parameter that [`Reader`] takes.
#[derive(Deserialize, JsonSchema)]
pub struct ReadParameter {
    /// The consistency: `linearizable`, `bounded:MILLISECONDS` or `stale`.
    #[schemars(with = "Option<String>", example = &"bounded:500")]
    #[schemars(regex(pattern = "^(linearizable|bounded:[0-9]+|stale)$"))]
    read: String,
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Millis;

    use super::*;

    /// The parameter may be at any position, and the other parameters are kept.
    #[test]
    fn read_parameter_is_removed_from_the_uri() {
        use ReadConsistency::{Bounded, Newest, Stale};
        let bounded = Bounded(Millis(500));
        for (asked, consistency, left) in [
            ("", Newest, ""),
            ("?limit=3", Newest, "?limit=3"),
            ("?read=stale", Stale, "?"),
            ("?a=b&read=bounded%3A500&limit=3", bounded, "?a=b&limit=3"),
            ("?read=bounded%3a500", bounded, "?"),
        ] {
            let mut uri: Uri = format!("/v1/jobs{asked}").parse().unwrap();
            assert_eq!(take_consistency(&mut uri), Ok(consistency), "{asked}");
            assert_eq!(uri.to_string(), format!("/v1/jobs{left}"));
        }
    }

    #[test]
    fn invalid_read_parameter_is_rejected() {
        for asked in ["read=", "read=bounded", "read=bounded:-1", "read=newest"] {
            let refused = take_consistency(&mut format!("/v1/jobs?{asked}").parse().unwrap());
            assert!(refused.unwrap_err().contains("bounded:MILLISECONDS"));
        }
        let twice = take_consistency(&mut "/?read=stale&read=stale".parse().unwrap());
        assert!(twice.is_err());
    }
}
