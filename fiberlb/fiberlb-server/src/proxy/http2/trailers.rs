//! Counts the trailers that a client sends, to find those that the library leaves out.
//!
//! It drops pseudo-headers among them without a word, and what exceeds the size of a head. RFC 9113 §8.1 wants such a request refused, and a
//! member must not get half of a checksum. To count fields takes none of HPACK's tables, and requests without trailers cost nothing.

use std::{cell::RefCell, collections::VecDeque};

use fiberlb_http::HEAD_BYTES_MAX;

use super::{
    STREAMS_MAX,
    frames::{CONTINUATION, END_HEADERS, Frame, HEADERS, PADDED, PRIORITY, Piece},
};

pub(super) const PRIORITY_BYTES: usize = 5;

/// The trailers of one connection.
#[derive(Debug, Default)]
pub(in crate::proxy) struct Trailers(RefCell<Counter>);

#[derive(Debug, Default)]
struct Counter {
    /// A request has a higher number than all before it, so headers of any other stream are trailers.
    last_stream: u32,
    arriving: Option<Block>,
    /// Of each stream, how many fields it has sent; `None` if they cannot be counted. The oldest is first.
    counted: VecDeque<(u32, Option<usize>)>,
}

/// Trailers of which more is to come.
#[derive(Debug)]
struct Block {
    /// The frame that is arriving.
    frame: Frame,
    /// How much of that is missing.
    left: usize,
    /// The frames so far, without their heads.
    bytes: Vec<u8>,
}

impl Trailers {
    /// Looks at what a client has sent next.
    pub(super) fn follow(&self, piece: Piece<'_>) {
        let counter = &mut *self.0.borrow_mut();
        match (piece, &mut counter.arriving) {
            (Piece::Head(frame), _) if frame.kind == HEADERS && frame.stream > counter.last_stream => {
                counter.last_stream = frame.stream;
            }
            (Piece::Head(frame), arriving) if frame.kind == HEADERS => {
                *arriving = Some(Block { frame, left: frame.bytes, bytes: Vec::new() });
            }
            (Piece::Head(frame), Some(block)) if frame.kind == CONTINUATION => {
                (block.frame, block.left) = (frame, frame.bytes);
            }
            // The library ends a connection that has another frame within a block.
            (Piece::Head(_), arriving) => *arriving = None,
            (Piece::Payload(bytes), Some(block)) => {
                block.left -= bytes.len();
                block.bytes.extend_from_slice(bytes);
            }
            (Piece::Payload(_), None) => {}
        }
        if let Some(block) = counter.arriving.take_if(|block| block.left == 0 || block.is_too_long()) {
            counter.end_frame(block);
        }
    }

    /// Whether a stream has sent as many trailers as the library has handed out.
    pub(super) fn are_all(&self, stream: u32, handed_out: usize) -> bool {
        let counter = self.0.borrow();
        counter.counted.iter().all(|&(counted, fields)| counted != stream || fields == Some(handed_out))
    }
}

impl Counter {
    fn end_frame(&mut self, mut block: Block) {
        let is_sound = !block.is_too_long() && block.strip().is_some();
        if is_sound && block.frame.flags & END_HEADERS == 0 {
            self.arriving = Some(block);
            return;
        }
        if self.counted.len() == STREAMS_MAX as usize {
            self.counted.pop_front();
        }
        self.counted.push_back((block.frame.stream, fields(&block.bytes).filter(|_| is_sound)));
    }
}

impl Block {
    fn is_too_long(&self) -> bool {
        self.bytes.len() > HEAD_BYTES_MAX
    }

    /// Takes away what a frame of HEADERS has beside fields (RFC 9113 §6.2); `None` if it is too short for that.
    fn strip(&mut self) -> Option<()> {
        let has = |flag: u8| self.frame.kind == HEADERS && self.frame.flags & flag != 0;
        let padding = if has(PADDED) { usize::from(*self.bytes.first()?) } else { 0 };
        let before = usize::from(has(PADDED)) + if has(PRIORITY) { PRIORITY_BYTES } else { 0 };
        self.bytes = self.bytes.get(before..self.bytes.len().checked_sub(padding)?)?.to_vec();
        Some(())
    }
}

/// How many fields a block has (RFC 7541 §6); `None` if it is cut off.
fn fields(mut block: &[u8]) -> Option<usize> {
    let mut fields = 0;
    while let Some(&first) = block.first() {
        let is_table_size = first & 0xe0 == 0x20;
        if first & 0x80 != 0 || is_table_size {
            number(&mut block, if is_table_size { 5 } else { 7 })?;
        } else {
            let has_name = number(&mut block, if first & 0x40 == 0 { 4 } else { 6 })? == 0;
            for _text in 0..=usize::from(has_name) {
                let bytes = number(&mut block, 7)?;
                block = block.get(bytes..)?;
            }
        }
        fields += usize::from(!is_table_size);
    }
    Some(fields)
}

/// Reads a number that begins in the last bits of a byte (RFC 7541 §5.1).
pub(super) fn number(block: &mut &[u8], bits: u8) -> Option<usize> {
    let all_bits = (1 << bits) - 1;
    let mut number = usize::from(block.split_off_first()? & all_bits);
    if number < usize::from(all_bits) {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::http2::frames::{Frames, tests::frame};

    #[test]
    fn fields_are_counted_in_all_their_forms() {
        let long = [&b"\x0f\x30\x7f\x01"[..], &[b'a'; 128]].concat();
        let forms: [&[u8]; 6] =
            [b"\x82", b"\xff\x01", b"\x41\x01a", b"\x40\x01a\x00", b"\x10\x81\x1f\x01b", &long];
        for form in forms {
            assert_eq!(fields(&[b"\x3f\xe1\x1f", form, form].concat()), Some(2), "{form:?}");
            assert!((1..form.len()).all(|cut| fields(&form[..cut]).is_none()), "{form:?}");
        }
    }

    #[test]
    fn trailers_are_counted_however_they_are_cut() {
        let bytes = [
            frame(HEADERS, END_HEADERS, 1, b"\x83\x86\x84"),
            frame(HEADERS, END_HEADERS, 3, b"\x83\x86\x84"),
            frame(HEADERS, PADDED | PRIORITY, 1, b"\x02\0\0\0\0\0\xbe\x40\x01\0\0"),
            frame(CONTINUATION, 0, 1, b"a\x01b"),
            frame(CONTINUATION, END_HEADERS, 1, b""),
        ]
        .concat();
        for size in 1..=bytes.len() {
            let (mut frames, trailers) = (Frames::behind(0), Trailers::default());
            bytes.chunks(size).for_each(|part| frames.follow(part, |piece| trailers.follow(piece)));
            assert_eq!(trailers.0.borrow().counted, [(1, Some(2))], "in parts of {size}");
            assert!(trailers.are_all(1, 2) && !trailers.are_all(1, 1) && trailers.are_all(3, 0));
        }
    }
}
