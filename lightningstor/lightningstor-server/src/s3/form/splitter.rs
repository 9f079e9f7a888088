//! Splits a multipart body at its boundaries, regardless of how it is divided into frames (RFC 2046 §5.1.1).
//! Does no I/O.
//!
//! Input is emitted immediately. Only part headers and the start of a possible boundary are buffered.

use bytes::{Buf as _, Bytes};

use super::error::FormError;

/// The maximum size of one part's headers, which include the file name.
const HEAD_BYTES_MAX: usize = 4 << 10;
/// The maximum number of spaces and tabs after a boundary.
const PADDING_BYTES_MAX: usize = 16;

/// A parser event. Each part yields one `Head` with its headers, any number of `Data` and one `End`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Piece {
    Head(Bytes),
    Data(Bytes),
    End,
}

/// An incremental multipart parser.
#[derive(Debug)]
pub(super) struct Splitter {
    /// The boundary, with the line break and the hyphens before it.
    delimiter: Vec<u8>,
    state: State,
    /// Input that has not been emitted yet.
    buffer: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Preamble,
    Head,
    Data,
    Epilogue,
}

/// The classification of the bytes that start at a carriage return.
enum Line {
    /// Ordinary part data.
    Data,
    /// More input is needed to decide.
    Incomplete,
    /// A boundary of this length in bytes, followed by another part.
    Boundary(usize),
    /// The closing boundary.
    Last,
}

impl Splitter {
    pub(super) fn new(boundary: &str) -> Self {
        // The first boundary may have no line break before it, so it is given one.
        let buffer = Bytes::from_static(b"\r\n");
        Self { delimiter: format!("\r\n--{boundary}").into_bytes(), state: State::Preamble, buffer }
    }

    pub(super) fn feed(&mut self, data: Bytes) {
        self.buffer =
            if self.buffer.is_empty() { data } else { [&self.buffer[..], &data[..]].concat().into() };
    }

    /// Whether the closing boundary has been parsed.
    pub(super) fn is_complete(&self) -> bool {
        self.state == State::Epilogue
    }

    /// Returns the next piece, or `None` if more input is needed.
    pub(super) fn next_piece(&mut self) -> Result<Option<Piece>, FormError> {
        // The preamble and the epilogue are discarded.
        while self.state == State::Preamble && self.next_data().is_some() {}
        match self.state {
            State::Preamble => Ok(None),
            State::Head => self.next_head(),
            State::Data => Ok(self.next_data()),
            State::Epilogue => {
                self.buffer.clear();
                Ok(None)
            }
        }
    }

    /// Reads a part's headers, which extend from the boundary line to the next empty line and may be empty.
    fn next_head(&mut self) -> Result<Option<Piece>, FormError> {
        match self.buffer.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
            Some(end) if end <= HEAD_BYTES_MAX => {
                let head = self.buffer.split_to(end);
                self.buffer.advance(4);
                self.state = State::Data;
                Ok(Some(Piece::Head(head)))
            }
            None if self.buffer.len() < HEAD_BYTES_MAX + 4 => Ok(None),
            _ => Err(FormError::PartHeaders),
        }
    }

    /// The next data of a part, or its end.
    fn next_data(&mut self) -> Option<Piece> {
        let mut start = 0;
        while let Some(offset) = self.buffer[start..].iter().position(|byte| *byte == b'\r') {
            let offset = start + offset;
            match self.classify_line(offset) {
                Line::Data => start = offset + 1,
                // The bytes before a possible boundary are data either way.
                _ if offset > 0 => return Some(Piece::Data(self.buffer.split_to(offset))),
                Line::Incomplete => return None,
                Line::Boundary(bytes) => {
                    self.buffer.advance(bytes);
                    self.state = State::Head;
                    return Some(Piece::End);
                }
                Line::Last => {
                    self.state = State::Epilogue;
                    return Some(Piece::End);
                }
            }
        }
        let remaining = std::mem::take(&mut self.buffer);
        (!remaining.is_empty()).then_some(Piece::Data(remaining))
    }

    /// The delimiter's only line break is at its start, so no input can cause a byte to be compared twice.
    fn classify_line(&self, offset: usize) -> Line {
        let rest = &self.buffer[offset..];
        let compared_bytes = rest.len().min(self.delimiter.len());
        if rest[..compared_bytes] != self.delimiter[..compared_bytes] {
            return Line::Data;
        }
        let after = &rest[compared_bytes..];
        let padding = after.iter().take_while(|byte| b" \t".contains(byte)).count();
        match &after[padding..] {
            _ if padding > PADDING_BYTES_MAX => Line::Data,
            // Leave the line break in the buffer: for a part without headers, it is the first half of the
            // header terminator.
            [b'\r', b'\n', ..] => Line::Boundary(compared_bytes + padding),
            [b'-', b'-', ..] if padding == 0 => Line::Last,
            [] | [b'\r'] => Line::Incomplete,
            [b'-'] if padding == 0 => Line::Incomplete,
            _ => Line::Data,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    use super::*;

    /// The headers and data of each part, and whether the closing boundary was seen.
    type Split = Result<(Vec<(Vec<u8>, Vec<u8>)>, bool), String>;

    fn split<'a>(boundary: &str, frames: impl IntoIterator<Item = &'a [u8]>) -> Split {
        let mut splitter = Splitter::new(boundary);
        let mut parts = Vec::new();
        for frame in frames {
            splitter.feed(Bytes::copy_from_slice(frame));
            while let Some(piece) = splitter.next_piece().map_err(|error| error.to_string())? {
                match piece {
                    Piece::Head(head) => parts.push((head.to_vec(), Vec::new())),
                    Piece::Data(data) => parts.last_mut().unwrap().1.extend_from_slice(&data),
                    Piece::End => {}
                }
            }
            assert!(splitter.buffer.len() < HEAD_BYTES_MAX + 4);
        }
        Ok((parts, splitter.is_complete()))
    }

    fn data(body: &str) -> (Vec<String>, bool) {
        let (parts, is_complete) = split("b", [body.as_bytes()]).unwrap();
        (parts.into_iter().map(|(_, data)| String::from_utf8(data).unwrap()).collect(), is_complete)
    }

    #[test]
    fn only_a_whole_line_is_a_boundary() {
        for (body, parts, is_complete) in [
            ("--b\r\n\r\n1\r\n--b\r\nA: b\r\n\r\n2\r\n--b--\r\n", &["1", "2"][..], true),
            ("--b\r\n\r\n\r\n--b--", &[""], true),
            ("before\r\n--b \t\r\n\r\n1\r\n--b--behind\r\n--b\r\n\r\n2", &["1"], true),
            ("--b\r\n\r\n--b--\n--b--\r--b--\r\n --b--\r\n--b--", &["--b--\n--b--\r--b--\r\n --b--"], true),
            ("--b\r\n\r\n\r\n--bb\r\n--b-\r\n--b -- \r\n--b--", &["\r\n--bb\r\n--b-\r\n--b -- "], true),
            ("--b\r\n\r\n1\r\n--b\r\n", &["1"], false),
            ("--b\r\n\r\n1\r\n--b-", &["1"], false),
            ("--b\r\n\r\n1", &["1"], false),
            ("--c\r\n\r\n1\r\n--c--\r\n", &[], false),
            ("", &[], false),
        ] {
            let expected = (parts.iter().map(|part| (*part).to_owned()).collect(), is_complete);
            assert_eq!(data(body), expected, "{body:?}");
        }
    }

    #[test]
    fn oversized_part_headers_are_rejected() {
        let body = |bytes: usize| format!("--b\r\nA: {}\r\n\r\n", "x".repeat(bytes)).into_bytes();
        let longest = HEAD_BYTES_MAX - "\r\nA: ".len();
        for frame_bytes in [1, 1_000, 10_000] {
            split("b", body(longest).chunks(frame_bytes)).unwrap();
            split("b", body(longest + 1).chunks(frame_bytes)).unwrap_err();
        }
    }

    proptest! {
        /// The part data consists of boundary fragments.
        #[test]
        fn split_round_trips_for_any_framing(
            parts in prop::collection::vec("(\r|\n|\r\n|-|--|b|\r\n--b| |x){0,8}", 0..5),
            cuts in prop::collection::vec(any::<Index>(), 0..9),
        ) {
            let body: String = parts.iter().map(|part| format!("--b\r\nA: b\r\n\r\n{part}\r\n")).collect();
            let body = format!("{body}--b--\r\n").into_bytes();
            let mut cuts: Vec<_> = cuts.iter().map(|cut| cut.index(body.len())).chain([0, body.len()]).collect();
            cuts.sort_unstable();
            let whole = split("b", [&body[..]]);
            prop_assert_eq!(&split("b", cuts.windows(2).map(|cut| &body[cut[0]..cut[1]])), &whole);
            if !parts.iter().any(|part| part.contains("\r\n--b")) {
                let parts = parts.into_iter().map(|part| (b"\r\nA: b".to_vec(), part.into_bytes()));
                let expected: Split = Ok((parts.collect(), true));
                prop_assert_eq!(whole, expected);
            }
        }
    }
}
