//! The head of a message: where it ends, and how most of it passes untouched.

use std::mem::MaybeUninit;

use httparse::{Header, Status};
use memchr::{memchr, memchr_iter};

use crate::{Fault, Slices};

/// Bytes of a head, from its first line to the empty one. A buffer needs room for as many and an empty line before them.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// Headers of a head. So a `u128` holds a set of them: bit n stands for the nth.
pub const HEADERS_MAX: usize = u128::BITS as usize;

/// Room for the headers that are read, on the stack and without being cleared.
pub(crate) type HeaderSlots<'a> = [MaybeUninit<Header<'a>>; HEADERS_MAX];

/// The version of HTTP that a message speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// Connections end behind each message unless both sides agree; data is never chunked.
    Http10,
    /// What everybody speaks.
    Http11,
}

impl Version {
    /// From what `httparse` says.
    pub(crate) fn of(minor: Option<u8>) -> Self {
        if minor == Some(0) { Self::Http10 } else { Self::Http11 }
    }
}

/// Whether it is worth to read a buffer of which the first `seen` bytes were no whole head.
///
/// It is only when an empty line has ended since. So a head is read twice, however slowly it arrives.
pub(crate) fn has_news(buffer: &[u8], seen: usize) -> bool {
    // The empty line may have begun in what was seen.
    let news = buffer.get(seen.saturating_sub(2)..).unwrap_or_default();
    let is_empty_line = |end: usize| news[..end].ends_with(b"\n") || news[..end].ends_with(b"\n\r");
    seen == 0 || buffer.len() >= HEAD_BYTES_MAX || memchr_iter(b'\n', news).any(is_empty_line)
}

/// The part of a buffer in which a head has to end.
pub(crate) fn window(buffer: &[u8]) -> &[u8] {
    &buffer[..buffer.len().min(HEAD_BYTES_MAX)]
}

/// Where the head in a [`window`] ends; `None` if that has not arrived yet.
pub(crate) fn end(parsed: httparse::Result<usize>, window: &[u8]) -> Result<Option<usize>, Fault> {
    match parsed {
        Ok(Status::Complete(end)) => Ok(Some(end)),
        Ok(Status::Partial) if window.len() < HEAD_BYTES_MAX => Ok(None),
        Ok(Status::Partial) => Err(Fault::HeadSize),
        Err(error) => Err(Fault::of(error)),
    }
}

/// Where a part of a text begins in it.
pub(crate) fn offset(text: &[u8], part: &[u8]) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}

/// Whether all lines of what `httparse` has read end in CRLF. It takes a bare LF as well, and others do not.
pub(crate) fn has_strict_breaks(text: &[u8], headers: &[Header<'_>]) -> bool {
    let is_behind_break = |header: &Header<'_>| {
        let start = offset(text, header.name.as_bytes());
        start == 0 || text[..start].ends_with(b"\r\n")
    };
    text.ends_with(b"\r\n\r\n") && headers.iter().all(is_behind_break)
}

/// A head that keeps to the rules: strict line breaks, names that are names, no control characters.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a>(&'a [u8]);

impl<'a> Head<'a> {
    pub(crate) fn new(text: &'a [u8], headers: &[Header<'_>]) -> Result<Self, Fault> {
        if has_strict_breaks(text, headers) { Ok(Self(text)) } else { Err(Fault::LineBreak) }
    }

    /// All of it.
    pub(crate) fn text(self) -> &'a [u8] {
        self.0
    }

    /// All but the empty line.
    pub(crate) fn lines(self) -> &'a [u8] {
        &self.0[..self.0.len() - 2]
    }

    /// Names and values, in the order of their arrival.
    pub(crate) fn headers(self) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let (_, mut lines) = split(self.0, 1);
        std::iter::from_fn(move || {
            let (line, behind) = split(lines, 1);
            lines = behind;
            // The empty line has no colon.
            let (name, value) = line.split_at(memchr(b':', line)?);
            Some((std::str::from_utf8(name).ok()?, value[1..].trim_ascii()))
        })
    }

    /// The values of a set of headers.
    pub(crate) fn values(self, set: u128) -> impl Iterator<Item = &'a [u8]> {
        let count = u128::BITS - set.leading_zeros();
        let headers = self.headers().take(count as usize).enumerate();
        headers.filter(move |(index, _)| (set >> index) & 1 == 1).map(|(_, (_, value))| value)
    }
}

/// Passes a text that begins in the first line of a head, without a set of headers: in as few pieces as it takes.
pub(crate) fn pass<'a>(text: &'a [u8], mut without: u128, pieces: &mut Slices<'a>) {
    let (mut rest, mut first_line) = (text, 1);
    while without != 0 {
        let kept = without.trailing_zeros();
        let (run, behind) = split(rest, first_line + kept);
        pieces.push(run);
        without >>= kept;
        let gone = without.trailing_ones();
        (_, rest) = split(behind, gone);
        without = without.checked_shr(gone).unwrap_or_default();
        first_line = 0;
    }
    pieces.push(rest);
}

/// The first lines of a text, and what is behind them.
fn split(text: &[u8], lines: u32) -> (&[u8], &[u8]) {
    let last = lines.checked_sub(1).and_then(|last| memchr_iter(b'\n', text).nth(last as usize));
    text.split_at(last.map_or(0, |end| end + 1))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn passed(text: &str, without: u128) -> (usize, String) {
        let mut pieces = Slices::default();
        pass(text.as_bytes(), without, &mut pieces);
        let mut written = Vec::new();
        let bytes = written.write_vectored(&pieces).unwrap();
        assert_eq!(bytes, written.len());
        (pieces.len(), String::from_utf8(written).unwrap())
    }

    #[test]
    fn a_head_that_arrives_byte_by_byte_is_read_twice() {
        for head in ["GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\nHost: a\n\n"] {
            let is_read = |end: &usize| has_news(&head.as_bytes()[..*end], end - 1);
            let read: Vec<_> = (1..=head.len()).filter(is_read).collect();
            assert_eq!(read, [1, head.len()], "{head:?}");
        }
        assert!(has_news(&[b'a'; HEAD_BYTES_MAX], 16));
    }

    #[test]
    fn neighbours_pass_in_one_piece() {
        let text = "GET / HTTP/1.1\r\na: 1\r\nb: 2\r\nc: 3\r\nd: 4\r\n";
        assert_eq!(passed(text, 0), (1, text.to_owned()));
        assert_eq!(passed(text, 0b0001), (2, text.replace("a: 1\r\n", "")));
        assert_eq!(passed(text, 0b0110), (2, text.replace("b: 2\r\nc: 3\r\n", "")));
        assert_eq!(passed(text, 0b1001), (2, text.replace("a: 1\r\n", "").replace("d: 4\r\n", "")));
        assert_eq!(passed(text, 0b1111), (1, "GET / HTTP/1.1\r\n".to_owned()));
    }

    #[test]
    fn the_last_of_all_headers_can_be_left_out() {
        let lines: String = (0..HEADERS_MAX).map(|index| format!("h{index}: v\r\n")).collect();
        let text = format!("GET / HTTP/1.1\r\n{lines}");
        assert_eq!(passed(&text, u128::MAX), (1, "GET / HTTP/1.1\r\n".to_owned()));
        assert_eq!(passed(&text, 1 << 127), (1, text.replace("h127: v\r\n", "")));
    }

    #[test]
    fn headers_are_found_without_white_space_around_their_values() {
        let head = Head(b"GET / HTTP/1.1\r\na: 1\r\nb:\t2 3 \r\nc:\r\n\r\n");
        let text = |value| std::str::from_utf8(value).unwrap();
        let headers: Vec<_> = head.headers().map(|(name, value)| (name, text(value))).collect();
        assert_eq!(headers, [("a", "1"), ("b", "2 3"), ("c", "")]);
        let values: Vec<_> = head.values(0b110).map(text).collect();
        assert_eq!(values, ["2 3", ""]);
        assert_eq!(head.values(0).count(), 0);
    }
}
