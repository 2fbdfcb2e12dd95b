//! Parses points in time, as in `--since` and `--until`.

use chrono::{DateTime, Days, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone, Utc};
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;

const FORMS: &str = "expected a local time (03:00, 2026-12-24 or \"2026-12-24 03:00\"), \
                     RFC 3339 (2026-12-24T03:00:00Z), an age (90m, 2d), now, today or yesterday";
/// A number with fewer digits could be an hour, a year, a log index or seconds since the Unix epoch.
const UNIX_MILLIS_DIGITS: usize = 13;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TypedTime {
    /// Milliseconds since the Unix epoch.
    Exact(Millis),
    OfDay(NaiveTime),
}

impl TypedTime {
    /// Parses a time in the local zone.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse(text, wall_clock(), &Local)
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

/// Parses a time in the query of a URL. The server's zone means nothing to its caller, so a time without an offset is
/// in UTC.
pub fn parse_query_time(text: &str) -> Result<Millis, String> {
    let now = wall_clock();
    // An offset's `+` arrives as a space unless the client escapes it.
    let time = parse(text, now, &Utc).or_else(|error| match text.rsplit_once(' ') {
        Some((time, offset)) => parse(&format!("{time}+{offset}"), now, &Utc).or(Err(error)),
        None => Err(error),
    });
    time?.last_until(now, &Utc)
}

/// Lists a time of day on the five days around `near`, except where a change to summer time skips it.
fn occurrences(time: NaiveTime, near: Millis, zone: &impl TimeZone) -> Option<Vec<Millis>> {
    let first = date_of(near)?.date_naive().checked_sub_days(Days::new(2))?;
    let times = first.iter_days().take(5).map(|day| day.and_time(time));
    Some(times.filter_map(|time| in_zone(time, zone)).collect())
}

fn parse(text: &str, now: Millis, zone: &impl TimeZone) -> Result<TypedTime, String> {
    let text = text.trim();
    if let Some(time) = time_of_day(text) {
        return Ok(TypedTime::OfDay(time));
    }
    if let Some(time) = without_zone(text, now, zone) {
        let skipped = || {
            format!(
                "the clock skipped {time} here when summer time began: give an hour later, or add an offset such as +01:00"
            )
        };
        return in_zone(time, zone)
            .map(TypedTime::Exact)
            .ok_or_else(skipped);
    }
    let exact = with_offset(text).or_else(|| relative(text, now));
    exact.map(TypedTime::Exact).ok_or_else(|| FORMS.to_owned())
}

/// Parses `now`, an age, or the milliseconds of a JSON answer.
fn relative(text: &str, now: Millis) -> Option<Millis> {
    if text.eq_ignore_ascii_case("now") {
        return Some(now);
    }
    if text.ends_with(char::is_alphabetic) {
        let age = parse_duration(text.strip_suffix(" ago").unwrap_or(text));
        return Some(now.since(age.ok()?.into()));
    }
    let millis = text
        .parse()
        .ok()
        .filter(|_| text.len() == UNIX_MILLIS_DIGITS);
    millis.map(Millis)
}

/// Parses a day with an optional time, `today` or `yesterday`.
fn without_zone(text: &str, now: Millis, zone: &impl TimeZone) -> Option<NaiveDateTime> {
    let today = || Some(date_of(now)?.with_timezone(zone).date_naive());
    let (day, time) = split_day(text).unwrap_or((text, "00:00"));
    let day = match day.to_ascii_lowercase().as_str() {
        "today" => today()?,
        "yesterday" => today()?.pred_opt()?,
        day => calendar_day(day)?,
    };
    Some(day.and_time(time_of_day(time)?))
}

/// Parses RFC 3339 and its common relatives: without seconds, with a space, or with an offset such as `+0100`.
fn with_offset(text: &str) -> Option<Millis> {
    let (day, rest) = split_day(text)?;
    let (time, offset) = rest.split_at(rest.find(['Z', 'z', 'U', '+', '-'])?);
    let time = calendar_day(day)?.and_time(time_of_day(time.trim_end())?);
    let offset = offset
        .strip_suffix(" UTC")
        .unwrap_or(offset)
        .replace("UTC", "Z");
    let at_epoch = DateTime::parse_from_str(&format!("0 {offset}"), "%s %#z").ok()?;
    in_zone(time, at_epoch.offset())
}

fn split_day(text: &str) -> Option<(&str, &str)> {
    if text.starts_with(char::is_alphabetic) {
        text.split_once(' ')
    } else {
        text.split_once([' ', 'T', 't'])
    }
}

/// Refuses a year of two digits, which would silently mean the first century.
fn calendar_day(text: &str) -> Option<NaiveDate> {
    let day = NaiveDate::parse_from_str(text, "%Y-%m-%d").ok();
    day.filter(|_| text.find('-') == Some(4))
}

fn time_of_day(text: &str) -> Option<NaiveTime> {
    // `date -Ins` puts a comma before the fraction.
    let text = text.replace(',', ".");
    let mut formats = ["%H:%M", "%H:%M:%S%.f"].into_iter();
    formats.find_map(|format| NaiveTime::parse_from_str(&text, format).ok())
}

/// Returns `None` if the zone skips the time. Nothing was recorded before the Unix epoch, so earlier times become zero.
fn in_zone(time: NaiveDateTime, zone: &impl TimeZone) -> Option<Millis> {
    let millis = zone
        .from_local_datetime(&time)
        .earliest()?
        .timestamp_millis();
    Some(Millis(millis.try_into().unwrap_or(0)))
}

fn date_of(time: Millis) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp_millis(i64::try_from(time.0).ok()?)
}

#[cfg(test)]
mod tests {
    use chrono::{FixedOffset, SecondsFormat};

    use super::*;

    /// 2026-12-24T20:30:57Z, which is 22:30:57 in [`zone`].
    const NOW: Millis = Millis(1_798_144_257_000);

    fn zone() -> FixedOffset {
        FixedOffset::east_opt(2 * 3_600).unwrap()
    }

    fn past(text: &str) -> Option<Millis> {
        parse(text, NOW, &zone())
            .ok()?
            .last_until(NOW, &zone())
            .ok()
    }

    fn rfc3339(time: Millis) -> Option<String> {
        Some(date_of(time)?.to_rfc3339_opts(SecondsFormat::Secs, true))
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
            ("2d", "2026-12-22T20:30:57Z"),
            ("1h30m ago", "2026-12-24T19:00:57Z"),
            ("Today", "2026-12-23T22:00:00Z"),
            ("yesterday 03:00", "2026-12-23T01:00:00Z"),
            ("2026-12-20T03:10Z", "2026-12-20T03:10:00Z"),
            ("2026-12-20t03:10:00z", "2026-12-20T03:10:00Z"),
            ("2026-12-20T03:10:06.683482", "2026-12-20T01:10:06Z"),
            ("2026-12-20 03:10:06+0100", "2026-12-20T02:10:06Z"),
            ("2026-12-20 03:10:06 +01", "2026-12-20T02:10:06Z"),
            ("2026-12-20 03:10:06 UTC", "2026-12-20T03:10:06Z"),
            (
                "2026-12-20T03:10:06,635807123+00:00",
                "2026-12-20T03:10:06Z",
            ),
            ("1798144257000", "2026-12-24T20:30:57Z"),
            ("1960-01-01", "1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(past(text).and_then(rfc3339).unwrap(), expected, "{text}");
        }
        for text in [
            "",
            "3",
            "25:00",
            "2026-02-30",
            "24-12-20",
            "1798144257",
            "soon",
        ] {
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
    fn a_query_is_in_utc_and_may_have_lost_its_plus() {
        for text in [
            "1798144257000",
            "2026-12-24 20:30:57",
            "2026-12-24T21:30:57 01:00",
        ] {
            assert_eq!(parse_query_time(text), Ok(NOW), "{text}");
        }
        assert!(parse_query_time("20261224").is_err());
    }
}
