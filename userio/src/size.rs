//! Parses sizes.

const MIB: u64 = 1 << 20;

/// Parses a size such as `512MiB`, `8 GiB` or `1.50 MB`, and rounds it up to whole MiB. A bare number is in MiB.
///
/// # Errors
/// Returns a message that describes the expected form. It does not quote `text`.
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
