//! LOC record data (RFC 1876).

use super::{Reason, Words, show as put};

/// Thousandths of a second of arc in a degree.
const DEGREE: u32 = 3_600_000;
/// The equator and the prime meridian.
const MIDDLE: u32 = 1 << 31;
/// Centimetres from the lowest altitude to that of the reference ellipsoid.
const GROUND_CM: i64 = 10_000_000;
/// Size, and horizontal and vertical precision, where the text has none: 1 m, 10,000 m, 10 m.
const DEFAULTS: [u8; 3] = [0x12, 0x16, 0x13];

pub(super) fn read(words: &mut Words<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let latitude = angle(words, ["N", "S"], 90)?;
    let longitude = angle(words, ["E", "W"], 180)?;
    let altitude = metres(words)?.ok_or("the altitude is missing")?;
    let altitude = u32::try_from(altitude + GROUND_CM).map_err(|_range| "the altitude is out of range")?;
    let mut sizes = DEFAULTS;
    for size in &mut sizes {
        match metres(words)? {
            Some(centimetres) => *size = scaled(centimetres).ok_or("a size is out of range")?,
            None => break,
        }
    }
    data.push(0);
    data.extend(sizes);
    data.extend([latitude, longitude, altitude].iter().flat_map(|number| number.to_be_bytes()));
    Ok(())
}

/// Degrees, minutes and seconds up to the letter that ends them.
fn angle(words: &mut Words<'_, '_>, letters: [&str; 2], most: u32) -> Result<u32, Reason> {
    const WRONG: &str = "expected degrees, minutes and seconds, as in 52 22 23.000 N 4 53 32.000 E -2.00m";
    let limits = [(DEGREE, most + 1), (60_000, 60), (1000, 60)];
    let mut sum = 0;
    for place in 0..=limits.len() {
        let word = words.next()?;
        if let Some(negative) = letters.iter().position(|letter| word.is(letter)).filter(|_| place > 0) {
            let is_angle = sum <= most * DEGREE;
            return if is_angle {
                Ok(if negative == 1 { MIDDLE - sum } else { MIDDLE + sum })
            } else {
                Err(WRONG.into())
            };
        }
        let (unit, limit) = limits.get(place).ok_or(WRONG)?;
        let thousandths = decimal(word.text, 3).and_then(|number| u32::try_from(number).ok()).ok_or(WRONG)?;
        if thousandths >= limit * 1000 || (place < 2 && thousandths % 1000 != 0) {
            return Err(WRONG.into());
        }
        sum += thousandths / 1000 * unit + if place == 2 { thousandths % 1000 } else { 0 };
    }
    Err(WRONG.into())
}

/// A number with at most `places` decimals, times 10 to their power.
fn decimal(text: &[u8], places: usize) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let is_number = !whole.is_empty() && (whole.len() + part.len()) < 15 && part.len() <= places;
    let digits = format!("{whole}{part:0<places$}");
    let number: i64 =
        digits.parse().ok().filter(|_| is_number && digits.bytes().all(|digit| digit.is_ascii_digit()))?;
    Some(sign * number)
}

/// The next word in centimetres, if there is one.
fn metres(words: &mut Words<'_, '_>) -> Result<Option<i64>, Reason> {
    let Some(word) = words.peek() else { return Ok(None) };
    let text = word.text.strip_suffix(b"m").or_else(|| word.text.strip_suffix(b"M")).unwrap_or(word.text);
    let centimetres =
        decimal(text, 2).ok_or_else(|| format!("{:?} is not a distance in metres", word.shown()))?;
    words.next()?;
    Ok(Some(centimetres))
}

/// A digit and a power of ten.
fn scaled(centimetres: i64) -> Option<u8> {
    let (mut digit, mut power) = (u64::try_from(centimetres).ok()?, 0_u8);
    while digit > 9 {
        digit /= 10;
        power += 1;
    }
    u8::try_from(digit).ok().filter(|_| power <= 9).map(|digit| digit << 4 | power)
}

pub(super) fn show(data: [u8; 16], text: &mut String) -> Option<()> {
    let [version, sizes @ .., a, b, c, d, e, f, g, h, i, j, k, l] = data;
    let numbers = [[a, b, c, d], [e, f, g, h], [i, j, k, l]].map(u32::from_be_bytes);
    for (number, letters, most) in [(numbers[0], ['N', 'S'], 90), (numbers[1], ['E', 'W'], 180)] {
        let angle = number.abs_diff(MIDDLE);
        let letter = letters[usize::from(number < MIDDLE)];
        let (minutes, rest) = (angle % DEGREE / 60_000, angle % 60_000);
        if angle > most * DEGREE {
            return None;
        }
        put(text, format_args!("{} {minutes} {}.{:03} {letter} ", angle / DEGREE, rest / 1000, rest % 1000));
    }
    let altitude = i64::from(numbers[2]) - GROUND_CM;
    let sign = if altitude < 0 { "-" } else { "" };
    put(text, format_args!("{sign}{}.{:02}m", altitude.abs() / 100, altitude.abs() % 100));
    for size in sizes {
        let (digit, power) = (u64::from(size >> 4), u32::from(size & 0xf));
        let centimetres = digit * 10_u64.pow(power.min(9));
        match centimetres % 100 {
            0 if centimetres > 0 => put(text, format_args!(" {}m", centimetres / 100)),
            part => put(text, format_args!(" {}.{part:02}m", centimetres / 100)),
        }
    }
    (version == 0).then_some(())
}
