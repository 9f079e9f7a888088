//! Finds the end of a message head, and forwards it without copying.

use std::mem::MaybeUninit;

use httparse::{Header, Status};
use memchr::{memchr, memchr_iter};

use crate::{Fault, Slices};

/// The maximum size of a head, from the start line to the empty line. A receive buffer must hold this much
/// plus a leading empty line.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// The maximum number of headers. A set of headers fits into a `u128` bitmask, with bit n for the nth header.
pub const HEADERS_MAX: usize = u128::BITS as usize;

/// Uninitialized stack storage for parsed headers.
pub(crate) type HeaderSlots<'a> = [MaybeUninit<Header<'a>>; HEADERS_MAX];

/// A message's HTTP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// HTTP/1.0: connections close after each message unless both sides opt in, and bodies are never chunked.
    Http10,
    /// HTTP/1.1.
    Http11,
}

impl Version {
    /// Converts the minor version that `httparse` reports.
    pub(crate) fn from_minor(minor: Option<u8>) -> Self {
        if minor == Some(0) { Self::Http10 } else { Self::Http11 }
    }
}

/// Whether to parse a buffer again, given that its first `scanned` bytes were not a complete head.
///
/// Parsing is only repeated once an empty line has arrived or the size limit is reached. A head is therefore
/// parsed twice, however slowly it arrives.
pub(crate) fn should_parse(buffer: &[u8], scanned: usize) -> bool {
    // The empty line may start in the bytes that were already scanned.
    let tail = buffer.get(scanned.saturating_sub(2)..).unwrap_or_default();
    let is_empty_line = |end: usize| tail[..end].ends_with(b"\n") || tail[..end].ends_with(b"\n\r");
    scanned == 0 || buffer.len() >= HEAD_BYTES_MAX || memchr_iter(b'\n', tail).any(is_empty_line)
}

/// The prefix of the buffer within which a head must end.
pub(crate) fn window(buffer: &[u8]) -> &[u8] {
    &buffer[..buffer.len().min(HEAD_BYTES_MAX)]
}

/// The length of the head in a [`window`], or `None` if it is incomplete.
pub(crate) fn end(parsed: httparse::Result<usize>, window: &[u8]) -> Result<Option<usize>, Fault> {
    match parsed {
        Ok(Status::Complete(end)) => Ok(Some(end)),
        Ok(Status::Partial) if window.len() < HEAD_BYTES_MAX => Ok(None),
        Ok(Status::Partial) => Err(Fault::HeadSize),
        Err(error) => Err(Fault::from_httparse(error)),
    }
}

/// The offset of `part`, which must be a subslice of `text`.
pub(crate) fn offset(text: &[u8], part: &[u8]) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}

/// Whether all parsed lines end in CRLF. `httparse` also accepts a bare LF, but other parsers do not.
pub(crate) fn has_strict_breaks(text: &[u8], headers: &[Header<'_>]) -> bool {
    let follows_crlf = |header: &Header<'_>| {
        let start = offset(text, header.name.as_bytes());
        start == 0 || text[..start].ends_with(b"\r\n")
    };
    text.ends_with(b"\r\n\r\n") && headers.iter().all(follows_crlf)
}

/// A validated head: CRLF line endings, valid header names, and no control characters.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a>(&'a [u8]);

impl<'a> Head<'a> {
    pub(crate) fn new(text: &'a [u8], headers: &[Header<'_>]) -> Result<Self, Fault> {
        if has_strict_breaks(text, headers) { Ok(Self(text)) } else { Err(Fault::LineBreak) }
    }

    /// The whole head.
    pub(crate) fn text(self) -> &'a [u8] {
        self.0
    }

    /// The head without its final empty line.
    pub(crate) fn lines(self) -> &'a [u8] {
        &self.0[..self.0.len() - 2]
    }

    /// The header names and values, in the order received.
    pub(crate) fn headers(self) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let (_, mut lines) = split_lines(self.0, 1);
        std::iter::from_fn(move || {
            let (line, tail) = split_lines(lines, 1);
            lines = tail;
            // The empty line has no colon.
            let (name, value) = line.split_at(memchr(b':', line)?);
            Some((std::str::from_utf8(name).ok()?, value[1..].trim_ascii()))
        })
    }

    /// The values of the headers in the bitmask `set`.
    pub(crate) fn values(self, set: u128) -> impl Iterator<Item = &'a [u8]> {
        let count = u128::BITS - set.leading_zeros();
        let headers = self.headers().take(count as usize).enumerate();
        headers.filter(move |(index, _)| (set >> index) & 1 == 1).map(|(_, (_, value))| value)
    }
}

/// Appends `text` in as few slices as possible, skipping the headers in the bitmask `omitted`. `text` must
/// start within a head's first line.
pub(crate) fn push_except<'a>(text: &'a [u8], mut omitted: u128, slices: &mut Slices<'a>) {
    let mut rest = text;
    let mut first_line = 1;
    while omitted != 0 {
        let retained_count = omitted.trailing_zeros();
        let (run, tail) = split_lines(rest, first_line + retained_count);
        slices.push(run);
        omitted >>= retained_count;
        let omitted_count = omitted.trailing_ones();
        (_, rest) = split_lines(tail, omitted_count);
        omitted = omitted.checked_shr(omitted_count).unwrap_or_default();
        first_line = 0;
    }
    slices.push(rest);
}

/// Splits `text` after the given number of lines.
fn split_lines(text: &[u8], lines: u32) -> (&[u8], &[u8]) {
    let last = lines.checked_sub(1).and_then(|last| memchr_iter(b'\n', text).nth(last as usize));
    text.split_at(last.map_or(0, |end| end + 1))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn forward(text: &str, omitted: u128) -> (usize, String) {
        let mut slices = Slices::default();
        push_except(text.as_bytes(), omitted, &mut slices);
        let mut output = Vec::new();
        let bytes = output.write_vectored(&slices).unwrap();
        assert_eq!(bytes, output.len());
        (slices.len(), String::from_utf8(output).unwrap())
    }

    #[test]
    fn bytewise_head_is_parsed_twice() {
        for head in ["GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\nHost: a\n\n"] {
            let is_parsed = |end: &usize| should_parse(&head.as_bytes()[..*end], end - 1);
            let parsed_at: Vec<_> = (1..=head.len()).filter(is_parsed).collect();
            assert_eq!(parsed_at, [1, head.len()], "{head:?}");
        }
        assert!(should_parse(&[b'a'; HEAD_BYTES_MAX], 16));
    }

    #[test]
    fn adjacent_headers_share_one_slice() {
        let text = "GET / HTTP/1.1\r\na: 1\r\nb: 2\r\nc: 3\r\nd: 4\r\n";
        assert_eq!(forward(text, 0), (1, text.to_owned()));
        assert_eq!(forward(text, 0b0001), (2, text.replace("a: 1\r\n", "")));
        assert_eq!(forward(text, 0b0110), (2, text.replace("b: 2\r\nc: 3\r\n", "")));
        assert_eq!(forward(text, 0b1001), (2, text.replace("a: 1\r\n", "").replace("d: 4\r\n", "")));
        assert_eq!(forward(text, 0b1111), (1, "GET / HTTP/1.1\r\n".to_owned()));
    }

    #[test]
    fn last_possible_header_can_be_omitted() {
        let lines: String = (0..HEADERS_MAX).map(|index| format!("h{index}: v\r\n")).collect();
        let text = format!("GET / HTTP/1.1\r\n{lines}");
        assert_eq!(forward(&text, u128::MAX), (1, "GET / HTTP/1.1\r\n".to_owned()));
        assert_eq!(forward(&text, 1 << 127), (1, text.replace("h127: v\r\n", "")));
    }

    #[test]
    fn header_values_are_trimmed() {
        let head = Head(b"GET / HTTP/1.1\r\na: 1\r\nb:\t2 3 \r\nc:\r\n\r\n");
        let text = |value| std::str::from_utf8(value).unwrap();
        let headers: Vec<_> = head.headers().map(|(name, value)| (name, text(value))).collect();
        assert_eq!(headers, [("a", "1"), ("b", "2 3"), ("c", "")]);
        let values: Vec<_> = head.values(0b110).map(text).collect();
        assert_eq!(values, ["2 3", ""]);
        assert_eq!(head.values(0).count(), 0);
    }
}
