//! LOC record data (RFC 1876).

use super::{Reason, TokenReader, push_display as append_addresses};

/// Thousandths of a second of arc in a degree.
const DEGREE: u32 = 3_600_000;
/// The encoded angle of the equator and the prime meridian.
const ZERO_ANGLE: u32 = 1 << 31;
/// The encoded altitude of the reference ellipsoid, in centimetres.
const GROUND_CM: i64 = 10_000_000;
/// The default size, horizontal precision and vertical precision: 1 m, 10,000 m and 10 m.
const DEFAULTS: [u8; 3] = [0x12, 0x16, 0x13];

pub(super) fn read(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let latitude = read_angle(tokens, ["N", "S"], 90)?;
    let longitude = read_angle(tokens, ["E", "W"], 180)?;
    let altitude = read_distance_cm(tokens)?.ok_or("the altitude is missing")?;
    let altitude = u32::try_from(altitude + GROUND_CM).map_err(|_range| "the altitude is out of range")?;
    let mut sizes = DEFAULTS;
    for size in &mut sizes {
        match read_distance_cm(tokens)? {
            Some(centimetres) => *size = encode_size(centimetres).ok_or("a size is out of range")?,
            None => break,
        }
    }
    data.push(0);
    data.extend(sizes);
    data.extend([latitude, longitude, altitude].iter().flat_map(|number| number.to_be_bytes()));
    Ok(())
}

/// Reads degrees, optional minutes and seconds, and the hemisphere letter.
fn read_angle(tokens: &mut TokenReader<'_, '_>, letters: [&str; 2], degrees_max: u32) -> Result<u32, Reason> {
    const INVALID: &str = "expected degrees, minutes and seconds, as in 52 22 23.000 N 4 53 32.000 E -2.00m";
    let limits = [(DEGREE, degrees_max + 1), (60_000, 60), (1000, 60)];
    let mut sum = 0;
    for position in 0..=limits.len() {
        let token = tokens.next()?;
        if let Some(negative) =
            letters.iter().position(|letter| token.is_keyword(letter)).filter(|_| position > 0)
        {
            let in_range = sum <= degrees_max * DEGREE;
            return if in_range {
                Ok(if negative == 1 { ZERO_ANGLE - sum } else { ZERO_ANGLE + sum })
            } else {
                Err(INVALID.into())
            };
        }
        let (unit, limit) = limits.get(position).ok_or(INVALID)?;
        let thousandths =
            parse_fixed_point(token.text, 3).and_then(|number| u32::try_from(number).ok()).ok_or(INVALID)?;
        if thousandths >= limit * 1000 || (position < 2 && thousandths % 1000 != 0) {
            return Err(INVALID.into());
        }
        sum += thousandths / 1000 * unit + if position == 2 { thousandths % 1000 } else { 0 };
    }
    Err(INVALID.into())
}

/// Parses a number with at most `decimals` fractional digits, scaled by 10^`decimals`.
fn parse_fixed_point(text: &[u8], decimals: usize) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = !whole.is_empty() && (whole.len() + fraction.len()) < 15 && fraction.len() <= decimals;
    let digits = format!("{whole}{fraction:0<decimals$}");
    let number: i64 =
        digits.parse().ok().filter(|_| is_number && digits.bytes().all(|digit| digit.is_ascii_digit()))?;
    Some(sign * number)
}

/// Reads an optional distance in metres and returns it in centimetres.
fn read_distance_cm(tokens: &mut TokenReader<'_, '_>) -> Result<Option<i64>, Reason> {
    let Some(token) = tokens.peek() else { return Ok(None) };
    let text = token.text.strip_suffix(b"m").or_else(|| token.text.strip_suffix(b"M")).unwrap_or(token.text);
    let centimetres = parse_fixed_point(text, 2)
        .ok_or_else(|| format!("{:?} is not a distance in metres", token.excerpt()))?;
    tokens.next()?;
    Ok(Some(centimetres))
}

/// Encodes a size as a digit (high nibble) and a power of ten (low nibble).
fn encode_size(centimetres: i64) -> Option<u8> {
    let mut digit = u64::try_from(centimetres).ok()?;
    let mut power = 0_u8;
    while digit > 9 {
        digit /= 10;
        power += 1;
    }
    u8::try_from(digit).ok().filter(|_| power <= 9).map(|digit| digit << 4 | power)
}

pub(super) fn format(data: [u8; 16], text: &mut String) -> Option<()> {
    let [version, sizes @ .., a, b, c, d, e, f, g, h, i, j, k, l] = data;
    let numbers = [[a, b, c, d], [e, f, g, h], [i, j, k, l]].map(u32::from_be_bytes);
    for (number, letters, degrees_max) in [(numbers[0], ['N', 'S'], 90), (numbers[1], ['E', 'W'], 180)] {
        let angle = number.abs_diff(ZERO_ANGLE);
        let letter = letters[usize::from(number < ZERO_ANGLE)];
        let minutes = angle % DEGREE / 60_000;
        let rest = angle % 60_000;
        if angle > degrees_max * DEGREE {
            return None;
        }
        append_addresses(
            text,
            format_args!("{} {minutes} {}.{:03} {letter} ", angle / DEGREE, rest / 1000, rest % 1000),
        );
    }
    let altitude = i64::from(numbers[2]) - GROUND_CM;
    let sign = if altitude < 0 { "-" } else { "" };
    append_addresses(text, format_args!("{sign}{}.{:02}m", altitude.abs() / 100, altitude.abs() % 100));
    for size in sizes {
        let digit = u64::from(size >> 4);
        let power = u32::from(size & 0xf);
        let centimetres = digit * 10_u64.pow(power.min(9));
        match centimetres % 100 {
            0 if centimetres > 0 => append_addresses(text, format_args!(" {}m", centimetres / 100)),
            fraction => append_addresses(text, format_args!(" {}.{fraction:02}m", centimetres / 100)),
        }
    }
    (version == 0).then_some(())
}
