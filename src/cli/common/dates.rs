//! Formats dates and times for display.

use chrono::{DateTime, Local};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::Millis;

/// Formats an RFC 3339 `date` in local time, such as `2026-12-24 21:30:57`. Falls back to the cluster time `at` if the
/// date is missing, because none was recorded.
pub fn format_date(date: Option<&str>, at: Millis) -> String {
    let Some(Ok(date)) = date.map(DateTime::parse_from_rfc3339) else {
        return format!("cluster time {at}");
    };
    let local = date.with_timezone(&Local);
    local.format("%Y-%m-%d %H:%M:%S").to_string()
}

pub fn time_since(date: Option<&str>, now: Millis) -> Option<Millis> {
    let date = DateTime::parse_from_rfc3339(date?).ok()?;
    Some(now.since(Millis(date.timestamp_millis().try_into().ok()?)))
}

/// Formats milliseconds since the Unix epoch like [`format_date`].
pub fn local_date(at: Millis) -> String {
    format_date(rfc3339(at).as_deref(), at)
}

/// Formats a wall-clock time relative to `now`, such as `in 5.0s` or `5.0s ago`.
pub fn relative_time(time: Millis, now: Millis) -> String {
    if time <= now {
        format!("{} ago", now.since(time))
    } else {
        format!("in {}", time.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time zone is the machine's, so only the parts that do not depend on it are compared.
    #[test]
    fn missing_date_falls_back_to_cluster_time() {
        let date = format_date(Some("2026-12-24T20:30:57Z"), Millis(5_000));
        assert!(
            date.starts_with("2026-12-2") && date.ends_with(":57"),
            "{date}"
        );
        for unknown in [None, Some("yesterday")] {
            assert_eq!(format_date(unknown, Millis(5_000)), "cluster time 5.0s");
        }
    }
}
