//! Parses the times of `--since` and `--until`.

use chrono::{DateTime, Days, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone};
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;

const FORMS: &str = "expected a local time (03:00, 2026-12-24 or \"2026-12-24 03:00\"), \
                     RFC 3339 (2026-12-24T03:00:00Z), an age (90m) or `now`";

/// A time as it was typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TypedTime {
    /// Milliseconds since the Unix epoch.
    Exact(Millis),
    /// A local time without a day.
    OfDay(NaiveTime),
}

impl TypedTime {
    /// Parses a time in the local zone.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse(text.trim(), wall_clock(), &Local).ok_or_else(|| FORMS.to_owned())
    }

    /// Takes a time of day as its last occurrence up to `limit`.
    pub fn last_until(self, limit: Millis, zone: &impl TimeZone) -> Result<Millis, String> {
        self.resolve(limit, zone, |times| {
            times.into_iter().rfind(|at| *at <= limit)
        })
    }

    /// Takes a time of day as its first occurrence after `limit`.
    pub fn first_after(self, limit: Millis, zone: &impl TimeZone) -> Result<Millis, String> {
        self.resolve(limit, zone, |times| {
            times.into_iter().find(|at| *at > limit)
        })
    }

    fn resolve(
        self,
        near: Millis,
        zone: &impl TimeZone,
        choose: impl FnOnce(Vec<Millis>) -> Option<Millis>,
    ) -> Result<Millis, String> {
        match self {
            Self::Exact(time) => Ok(time),
            Self::OfDay(time) => occurrences(time, near, zone)
                .and_then(choose)
                .ok_or_else(|| format!("cannot tell the day of {time}; add a date")),
        }
    }
}

/// Parses a time into milliseconds since the Unix epoch. A time of day means its last occurrence.
pub fn parse_moment(text: &str) -> Result<Millis, String> {
    TypedTime::parse(text)?.last_until(wall_clock(), &Local)
}

/// Lists a time of day on the five days around `near`, except where a change to summer time skips it.
fn occurrences(time: NaiveTime, near: Millis, zone: &impl TimeZone) -> Option<Vec<Millis>> {
    let near = DateTime::from_timestamp_millis(i64::try_from(near.0).ok()?)?;
    let first = near.date_naive().checked_sub_days(Days::new(2))?;
    let times = first.iter_days().take(5).map(|day| day.and_time(time));
    Some(times.filter_map(|time| in_zone(time, zone)).collect())
}

fn parse(text: &str, now: Millis, zone: &impl TimeZone) -> Option<TypedTime> {
    if let Some(time) = time_of_day(text) {
        return Some(TypedTime::OfDay(time));
    }
    let exact = if text == "now" {
        now
    } else if let Ok(date) = DateTime::parse_from_rfc3339(text) {
        unix_time(&date)?
    } else if text.ends_with(char::is_alphabetic) {
        // A bare number could be an hour, a year or a log index, so an age needs its unit.
        now.since(parse_duration(text).ok()?.into())
    } else {
        let (day, time) = text.split_once([' ', 'T']).unwrap_or((text, "00:00"));
        let day = NaiveDate::parse_from_str(day, "%Y-%m-%d").ok()?;
        in_zone(day.and_time(time_of_day(time)?), zone)?
    };
    Some(TypedTime::Exact(exact))
}

fn time_of_day(text: &str) -> Option<NaiveTime> {
    let mut formats = ["%H:%M", "%H:%M:%S"].into_iter();
    formats.find_map(|format| NaiveTime::parse_from_str(text, format).ok())
}

fn in_zone(time: NaiveDateTime, zone: &impl TimeZone) -> Option<Millis> {
    unix_time(&zone.from_local_datetime(&time).earliest()?)
}

fn unix_time(date: &DateTime<impl TimeZone>) -> Option<Millis> {
    u64::try_from(date.timestamp_millis()).ok().map(Millis)
}

#[cfg(test)]
mod tests {
    use chrono::FixedOffset;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use riftmesh_api::dates::rfc3339;

    use super::*;

    /// 2026-12-24T20:30:57Z, which is 22:30:57 in [`zone`].
    const NOW: Millis = Millis(1_798_144_257_000);

    fn zone() -> FixedOffset {
        FixedOffset::east_opt(2 * 3_600).unwrap()
    }

    fn past(text: &str) -> Option<Millis> {
        parse(text, NOW, &zone())?.last_until(NOW, &zone()).ok()
    }

    #[test]
    fn all_forms_are_read_in_the_local_zone() {
        for (text, expected) in [
            ("now", "2026-12-24T20:30:57Z"),
            ("90m", "2026-12-24T19:00:57Z"),
            ("03:00", "2026-12-24T01:00:00Z"),
            ("23:00:05", "2026-12-23T21:00:05Z"),
            ("2026-12-20", "2026-12-19T22:00:00Z"),
            ("2026-12-20 03:00", "2026-12-20T01:00:00Z"),
            ("2026-12-20T03:00:00-01:00", "2026-12-20T04:00:00Z"),
        ] {
            assert_eq!(past(text).and_then(rfc3339).unwrap(), expected, "{text}");
        }
        for text in ["", "3", "25:00", "2026-02-30", "1960-01-01", "yesterday"] {
            assert_eq!(past(text), None, "{text}");
        }
    }

    #[test]
    fn range_may_cross_midnight() {
        let since = past("23:00").unwrap();
        let until = parse("01:00", NOW, &zone()).unwrap();
        let until = until.first_after(since, &zone()).unwrap();
        assert_eq!(until.since(since), Millis::from_secs(7_200));
    }

    #[test]
    fn random_text_is_rejected_or_a_printable_date() {
        let pieces = [
            "2026-12-24",
            "03",
            "9999999999",
            ":",
            "-",
            " ",
            "T",
            "h",
            "é",
        ];
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..10_000 {
            let length = rng.random_range(1..7);
            let text: String = (0..length)
                .map(|_| pieces[rng.random_range(0..pieces.len())])
                .collect();
            assert!(past(&text).is_none_or(|at| rfc3339(at).is_some()), "{text}");
        }
    }
}
