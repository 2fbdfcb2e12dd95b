//! Parses sizes and rates.

use std::num::NonZeroU64;

const MIB: u64 = 1 << 20;
/// Below this, many transfers that share a rate would each wait too long for their next byte.
const RATE_MIN: u64 = 10_000;

/// Parses a size such as `512MiB`, `8 GiB` or `1.50 MB`, and rounds it up to whole MiB. A bare number is in MiB. The
/// error does not quote `text`.
pub fn parse_mebibytes<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    let text = text.trim();
    let number = match text.parse::<u64>() {
        Ok(mebibytes) => Some(mebibytes),
        // The library skips commas and spaces between digits, and so would read `1,5 GB` as 15 GB.
        Err(_) if !is_one_number_and_unit(text) => None,
        Err(_) => {
            let units = parse_size::Config::new().with_default_factor(MIB);
            units.parse_size(text).ok().map(|bytes| bytes.div_ceil(MIB))
        }
    };
    let number = number.ok_or("expected a number of MiB, or a size such as 512MiB or 1.5GB")?;
    N::try_from(number).map_err(|_| "the size is too large".to_owned())
}

/// Parses a rate such as `5MB/s`, `500 kB` or `40Mbit/s` as bytes per second. The unit is required.
pub fn parse_rate(text: &str) -> Result<NonZeroU64, String> {
    let text = text.trim();
    let amount = text.strip_suffix("/s").unwrap_or(text);
    let bits = ["bit", "bps"]
        .into_iter()
        .find_map(|unit| amount.strip_suffix(unit));
    // `Mb` could mean bits or bytes.
    let number = Some(bits.unwrap_or(amount)).filter(|number| {
        is_one_number_and_unit(number) && (bits.is_some() || number.ends_with('B'))
    });
    let number = number.and_then(|number| parse_size::parse_size(number).ok());
    let bytes = number.ok_or("expected a rate such as 5MB/s, 500kB/s or 40Mbit/s")?
        / if bits.is_some() { 8 } else { 1 };
    NonZeroU64::new(bytes)
        .filter(|_| bytes >= RATE_MIN)
        .ok_or_else(|| "expected 10kB/s or more".to_owned())
}

fn is_one_number_and_unit(text: &str) -> bool {
    let number = text.trim_end_matches(char::is_alphabetic).trim_end();
    number
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_in_bytes_per_second() {
        for (text, bytes) in [
            ("2MiB", 2 * MIB),
            ("500 kB", 500_000),
            ("1.5MB/s", 1_500_000),
            ("40Mbit/s", 5_000_000),
            ("1 Gbps", 125_000_000),
        ] {
            assert_eq!(parse_rate(text).map(NonZeroU64::get), Ok(bytes), "{text}");
        }
        for wrong in ["", "40", "5kB/s", "40Mb/s", "1,5 MB", "5MB/h", "bit"] {
            assert!(parse_rate(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_are_read_in_mebibytes() {
        for (text, mebibytes) in [
            ("0", 0),
            ("2048", 2_048),
            ("8GiB", 8_192),
            (" 1.5 gib ", 1_536),
            ("24 GB", 22_889),
            ("1.50 MB", 2),
        ] {
            assert_eq!(parse_mebibytes::<u32>(text), Ok(mebibytes), "{text}");
        }
        for wrong in ["", "GiB", "-1", "1,5 GB", "1 5GB", "8 gigs", "5000000 TB"] {
            assert!(parse_mebibytes::<u32>(wrong).is_err(), "{wrong}");
        }
    }
}
