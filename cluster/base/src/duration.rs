//! Parses durations, including every form that [`Millis`](crate::Millis) prints.

use std::time::Duration;

const FORMS: &str = "expected a duration such as 90s, 15m, 1h30m or 7d";
/// Far longer than anybody means, and short enough to add to any clock.
const LONGEST: Duration = Duration::from_secs(1_000_000 * 24 * 3_600);

/// Parses a duration of at least a millisecond, such as `250ms`, `8.2s`, `1h30m` or `7 days`. A bare number is seconds.
/// The error describes the expected form, and does not quote `text`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    match parse_duration_or_zero(text)? {
        short if short.as_millis() == 0 => Err(format!("the duration is too short: {FORMS}")),
        duration => Ok(duration),
    }
}

pub fn parse_duration_or_zero(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let duration = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) if is_ambiguous(text) => None,
        Err(_) => humantime::parse_duration(&text.to_ascii_lowercase()).ok(),
    };
    match duration {
        Some(duration) if duration <= LONGEST => Ok(duration),
        Some(_) => Err("the duration is too long: at most a million days".to_owned()),
        None => Err(FORMS.to_owned()),
    }
}

/// True for `5M`, which may be minutes or months, and for `1 30m`, which the library would read as `130m`.
fn is_ambiguous(text: &str) -> bool {
    let words: Vec<_> = text.split_whitespace().collect();
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut units = text.split(|c: char| !c.is_alphabetic());
    units.any(|unit| unit == "M")
        || (words.windows(2))
            .any(|two| two[0].ends_with(is_numeric) && two[1].starts_with(is_numeric))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Millis;

    #[test]
    fn durations_parse_with_units() {
        for (text, millis) in [
            ("15m", 900_000),
            ("90", 90_000),
            ("0.5", 500),
            ("1m30s", 90_000),
            ("1.5h", 5_400_000),
            (" 2 Days 1H ", 176_400_000),
            ("1w", 604_800_000),
            ("1000000h", 3_600_000_000_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)));
        }
        let wrong = [
            "", "m", "0s", "1us", "-1s", "-1", "inf", "1h30", "5M", "1 30m", "1,5h", "9999y",
        ];
        for wrong in wrong {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_printed_duration_is_read_back() {
        for millis in (0..40).map(|power| Millis((1 << power) - 1)) {
            let read = parse_duration_or_zero(&millis.to_string()).unwrap();
            assert_eq!(Millis::from(read).to_string(), millis.to_string());
        }
    }
}
