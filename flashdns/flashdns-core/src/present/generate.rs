//! `$GENERATE`, BIND's way to write many records as one line (BIND 9 Administrator Reference Manual, "The
//! $GENERATE Directive").

use super::lexer::Token;

/// Maximum number of generated records per file: four times the size of a reverse zone with 65,536 addresses.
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
    pub(super) fn read(token: Token<'_>) -> Option<Range> {
        let text = std::str::from_utf8(token.text).ok()?;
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

/// Replaces each `$` or `${offset,width,base}` in `text` with `number`.
pub(super) fn expand_template(text: &[u8], number: u64) -> Option<Vec<u8>> {
    let mut expanded = Vec::with_capacity(text.len() + 8);
    let mut rest = text;
    while let Some((&octet, after)) = rest.split_first() {
        rest = after;
        match (octet, after) {
            (b'\\', [escaped, after @ ..]) => {
                expanded.extend([octet, *escaped]);
                rest = after;
            }
            (b'$', [b'$', after @ ..]) => {
                expanded.extend(b"\\$");
                rest = after;
            }
            (b'$', [b'{', after @ ..]) => {
                let end = after.iter().position(|&octet| octet == b'}')?;
                let (modifiers, after) = after.split_at(end);
                expanded.extend(apply_modifiers(std::str::from_utf8(modifiers).ok()?, number)?.bytes());
                rest = &after[1..];
            }
            (b'$', _) => expanded.extend(number.to_string().bytes()),
            _ => expanded.push(octet),
        }
    }
    Some(expanded)
}

fn apply_modifiers(modifiers: &str, number: u64) -> Option<String> {
    const WIDTH_MAX: usize = 255;
    let mut parts = modifiers.split(',');
    let offset: i64 = parts.next()?.parse().ok()?;
    let width: usize =
        parts.next().map_or(Some(0), |width| width.parse().ok()).filter(|width| *width <= WIDTH_MAX)?;
    let number = number.checked_add_signed(offset)?;
    let text = match parts.next().unwrap_or("d") {
        "d" => format!("{number:0width$}"),
        "o" => format!("{number:0width$o}"),
        "x" => format!("{number:0width$x}"),
        "X" => format!("{number:0width$X}"),
        "n" => nibbles(&format!("{number:x}"), width),
        "N" => nibbles(&format!("{number:X}"), width),
        _ => return None,
    };
    parts.next().is_none().then_some(text)
}

/// Reverses the digits and joins them with dots, as in IPv6 reverse zones. `width` includes the dots.
fn nibbles(digits: &str, width: usize) -> String {
    let digits_min = width.div_ceil(2);
    let padded = format!("{digits:0>digits_min$}");
    padded.chars().rev().map(String::from).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_substitutes_number() {
        for (text, expected) in [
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
            assert_eq!(expand_template(text.as_bytes(), 10).as_deref(), Some(expected.as_bytes()), "{text}");
        }
        for invalid in ["${", "${}", "${a}", "${0,0,z}", "${0,999}", "${-11}", "${0,0,d,1}"] {
            assert_eq!(expand_template(invalid.as_bytes(), 10), None, "{invalid}");
        }
    }

    #[test]
    fn range_iterates_by_step() {
        let numbers =
            |text: &str| Some(Range::read(Token::bare(text.as_bytes()))?.numbers().collect::<Vec<_>>());
        assert_eq!(numbers("1-3"), Some(vec![1, 2, 3]));
        assert_eq!(numbers("0-5/2"), Some(vec![0, 2, 4]));
        for invalid in ["3-1", "1-3/0", "1", "a-b", "-1-3", "1-4294967296"] {
            assert_eq!(numbers(invalid), None, "{invalid}");
        }
    }
}
