//! `$GENERATE`, BIND's way to write many records as one line (BIND 9 Administrator Reference Manual, "The $GENERATE
//! Directive").

use super::lexer::Token;

/// Records that a file may generate in all: four times what a reverse zone of 65,536 addresses needs.
pub(super) const GENERATED_MAX: u64 = 1 << 18;

/// The numbers that a line is repeated for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    first: u64,
    last: u64,
    step: u64,
}

impl Range {
    /// Reads `1-100` or `0-255/2`.
    pub(super) fn read(word: Token<'_>) -> Option<Range> {
        let text = std::str::from_utf8(word.text).ok()?;
        let (numbers, step) = text.split_once('/').unwrap_or((text, "1"));
        let (first, last) = numbers.split_once('-')?;
        let number = |text: &str| text.parse::<u32>().ok().map(u64::from);
        let range = Range { first: number(first)?, last: number(last)?, step: number(step)? };
        (range.first <= range.last && range.step > 0).then_some(range)
    }

    pub(super) fn len(self) -> u64 {
        (self.last - self.first) / self.step + 1
    }

    pub(super) fn numbers(self) -> impl Iterator<Item = u64> {
        (0..self.len()).map(move |index| self.first + index * self.step)
    }
}

/// `text` with `number` in place of each `$`, as its braces say: `${offset,width,base}`.
pub(super) fn fill(text: &[u8], number: u64) -> Option<Vec<u8>> {
    let mut filled = Vec::with_capacity(text.len() + 8);
    let mut rest = text;
    while let Some((&octet, after)) = rest.split_first() {
        rest = after;
        match (octet, after) {
            (b'\\', [escaped, after @ ..]) => {
                filled.extend([octet, *escaped]);
                rest = after;
            }
            (b'$', [b'$', after @ ..]) => {
                filled.extend(b"\\$");
                rest = after;
            }
            (b'$', [b'{', after @ ..]) => {
                let end = after.iter().position(|&octet| octet == b'}')?;
                let (inside, after) = after.split_at(end);
                filled.extend(modified(std::str::from_utf8(inside).ok()?, number)?.bytes());
                rest = &after[1..];
            }
            (b'$', _) => filled.extend(number.to_string().bytes()),
            _ => filled.push(octet),
        }
    }
    Some(filled)
}

fn modified(modifiers: &str, number: u64) -> Option<String> {
    const WIDTH_MAX: usize = 255;
    let mut parts = modifiers.split(',');
    let offset: i64 = parts.next()?.parse().ok()?;
    let width: usize =
        parts.next().map_or(Some(0), |width| width.parse().ok()).filter(|width| *width <= WIDTH_MAX)?;
    let number = number.checked_add_signed(offset)?;
    Some(match parts.next().unwrap_or("d") {
        "d" => format!("{number:0width$}"),
        "o" => format!("{number:0width$o}"),
        "x" => format!("{number:0width$x}"),
        "X" => format!("{number:0width$X}"),
        "n" => nibbles(&format!("{number:x}"), width),
        "N" => nibbles(&format!("{number:X}"), width),
        _ => return None,
    })
    .filter(|_| parts.next().is_none())
}

/// Digits from the last to the first, with dots between them, as reverse zones of IPv6 have them. The width counts
/// the dots.
fn nibbles(digits: &str, width: usize) -> String {
    let least = width.div_ceil(2);
    let filled = format!("{digits:0>least$}");
    filled.chars().rev().map(String::from).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_take_the_place_of_dollars() {
        for (text, filled) in [
            ("host-$", "host-10"),
            ("a$b$", "a10b10"),
            (r"\$$", r"\$10"),
            ("$$", r"\$"),
            ("${5}", "15"),
            ("${-3,4}", "0007"),
            ("${0,0,x}${0,3,X}", "a00A"),
            ("${0,3,n}.x", "a.0.x"),
            ("${0,0,o}", "12"),
        ] {
            assert_eq!(fill(text.as_bytes(), 10).as_deref(), Some(filled.as_bytes()), "{text}");
        }
        for wrong in ["${", "${}", "${a}", "${0,0,z}", "${0,999}", "${-11}", "${0,0,d,1}"] {
            assert_eq!(fill(wrong.as_bytes(), 10), None, "{wrong}");
        }
    }

    #[test]
    fn range_is_walked_in_steps() {
        let numbers =
            |text: &str| Some(Range::read(Token::bare(text.as_bytes()))?.numbers().collect::<Vec<_>>());
        assert_eq!(numbers("1-3"), Some(vec![1, 2, 3]));
        assert_eq!(numbers("0-5/2"), Some(vec![0, 2, 4]));
        for wrong in ["3-1", "1-3/0", "1", "a-b", "-1-3", "1-4294967296"] {
            assert_eq!(numbers(wrong), None, "{wrong}");
        }
    }
}
