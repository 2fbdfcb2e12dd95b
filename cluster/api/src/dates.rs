//! Dates in responses.
//!
//! Cluster time stops while there is no leader, so it is not a date. Next to a cluster time field `x`, a response has
//! `x_date`: the same moment as RFC 3339 in UTC, if known.

use chrono::{DateTime, SecondsFormat, Utc};
use riftmesh_base::Millis;

/// Formats milliseconds since the Unix epoch as RFC 3339, such as `2026-12-24T20:30:57Z`. Returns `None` if the time is
/// out of range.
pub fn rfc3339(date: Millis) -> Option<String> {
    let millis = i64::try_from(date.0).ok()?;
    let date = DateTime::<Utc>::from_timestamp_millis(millis)?;
    Some(date.to_rfc3339_opts(SecondsFormat::Secs, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_written_in_utc() {
        let date = rfc3339(Millis(1_798_144_257_999));
        assert_eq!(date.as_deref(), Some("2026-12-24T20:30:57Z"));
        assert_eq!(rfc3339(Millis(u64::MAX)), None);
    }
}
