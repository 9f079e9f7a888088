//! Parses human-readable sizes: `100GiB`, `1.5T`, `500`.
//!
//! Units follow `dd` and `truncate`: `G` and `GiB` are 1024³ bytes, and `GB` is 1000³.

const UNIT_PREFIXES: [char; 6] = ['K', 'M', 'G', 'T', 'P', 'E'];

/// An error from parsing a size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// Not a number with a known unit.
    #[error("expected a number of bytes or a size such as 500GB, 100GiB or 1.5TiB")]
    Malformed,
    /// 8 EiB or more.
    #[error("expected less than 8EiB")]
    TooLarge,
}

/// Parses a size into bytes, rounding down. The size must be less than 8 EiB.
pub fn parse_size(text: &str) -> Result<u64, SizeError> {
    let end = text.find(|character: char| !character.is_ascii_digit() && character != '.');
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let unit = unit_bytes(unit.trim_start()).ok_or(SizeError::Malformed)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.is_empty() || fraction.contains('.') {
        return Err(SizeError::Malformed);
    }
    // Digits after the 18th decimal place amount to less than two bytes, even for EiB.
    let fraction = fraction.get(..18).unwrap_or(fraction);
    let whole: u64 = whole.parse().map_err(|_too_long| SizeError::TooLarge)?;
    let part: u64 = fraction.parse().map_err(|_malformed| SizeError::Malformed)?;
    let digits = u32::try_from(fraction.len()).unwrap_or(u32::MAX);
    let bytes = u128::from(whole) * unit + u128::from(part) * unit / 10_u128.pow(digits);
    let bytes = i64::try_from(bytes).map_err(|_too_large| SizeError::TooLarge)?;
    Ok(bytes.unsigned_abs())
}

/// Returns the number of bytes in `unit`, ignoring case.
fn unit_bytes(unit: &str) -> Option<u128> {
    let unit = unit.to_ascii_uppercase();
    let mut letters = unit.chars();
    let Some(first) = letters.next().filter(|first| *first != 'B') else {
        return matches!(unit.as_str(), "" | "B").then_some(1);
    };
    let power = UNIT_PREFIXES.iter().position(|letter| *letter == first)?;
    let base: u128 = match letters.as_str() {
        "" | "IB" => 1024,
        "B" => 1000,
        _ => return None,
    };
    Some(base.pow(u32::try_from(power).ok()? + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_binary_and_decimal_units() {
        for (text, bytes) in [
            ("0", 0),
            ("500", 500),
            ("12B", 12),
            ("4k", 4 << 10),
            ("100G", 100 << 30),
            ("100GB", 100_000_000_000),
            ("100GiB", 100 << 30),
            ("100 gib", 100 << 30),
            ("1.5TiB", 3 << 39),
            ("0.1MB", 100_000),
            ("1.0000000000000000000001K", 1024),
            ("7EiB", 7 << 60),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn malformed_and_oversized_input_is_rejected() {
        for text in
            ["", "GiB", "-1", "+1G", "1,5G", "1.2.3G", ".5G", "1.G", "10X", "10GiBs", "10 G B", "1e9", "½G"]
        {
            assert_eq!(parse_size(text), Err(SizeError::Malformed), "{text}");
        }
        for text in ["8EiB", "99999999999999999999", "99999999999999999999TB"] {
            assert_eq!(parse_size(text), Err(SizeError::TooLarge), "{text}");
        }
    }
}
