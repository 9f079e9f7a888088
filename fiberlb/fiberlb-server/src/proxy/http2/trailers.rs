//! Counts the trailer fields that a client sends, to detect those that `h2` drops.
//!
//! `h2` silently drops pseudo-headers in trailers, and fields beyond the header size limit. RFC 9113 §8.1
//! requires such a request to be rejected, and a member must not receive an incomplete set of checksums.
//! Counting needs no HPACK tables, and costs nothing for requests without trailers.

use std::{cell::RefCell, collections::VecDeque};

use fiberlb_http::HEAD_BYTES_MAX;

use super::{
    STREAMS_MAX,
    frames::{CONTINUATION, END_HEADERS, Frame, FramePart, HEADERS, PADDED, PRIORITY},
};

pub(super) const PRIORITY_BYTES: usize = 5;

/// The trailer field counts of one connection.
#[derive(Debug, Default)]
pub(in crate::proxy) struct TrailerCounts(RefCell<Counter>);

#[derive(Debug, Default)]
struct Counter {
    /// The highest stream ID so far. A new request has a higher one, so any other HEADERS frame holds
    /// trailers.
    last_stream: u32,
    partial: Option<Block>,
    /// Stream IDs and their field counts, oldest first. The count is `None` for a malformed or oversized
    /// block.
    counts: VecDeque<(u32, Option<usize>)>,
}

/// A partly received trailer block.
#[derive(Debug)]
struct Block {
    /// The frame being received.
    frame: Frame,
    /// The bytes of `frame` not yet received.
    remaining: usize,
    /// The payloads received so far.
    bytes: Vec<u8>,
}

impl TrailerCounts {
    /// Processes the next part of the client's frames.
    pub(super) fn observe(&self, piece: FramePart<'_>) {
        let counter = &mut *self.0.borrow_mut();
        match (piece, &mut counter.partial) {
            (FramePart::Head(frame), partial)
                if frame.kind == HEADERS && frame.stream > counter.last_stream =>
            {
                counter.last_stream = frame.stream;
                *partial = None;
            }
            (FramePart::Head(frame), partial) if frame.kind == HEADERS => {
                *partial = Some(Block { frame, remaining: frame.length, bytes: Vec::new() });
            }
            (FramePart::Head(frame), Some(block)) if frame.kind == CONTINUATION => {
                block.frame = frame;
                block.remaining = frame.length;
            }
            // Any other frame inside a header block makes `h2` close the connection.
            (FramePart::Head(_), partial) => *partial = None,
            (FramePart::Payload(bytes), Some(block)) => {
                block.remaining -= bytes.len();
                block.bytes.extend_from_slice(bytes);
            }
            (FramePart::Payload(_), None) => {}
        }
        if let Some(block) = counter.partial.take_if(|block| block.remaining == 0 || block.is_too_long()) {
            counter.end_frame(block);
        }
    }

    /// Whether `h2` decoded as many trailer fields as the client sent on `stream`.
    pub(super) fn matches_count(&self, stream: u32, decoded_fields: usize) -> bool {
        let counter = self.0.borrow();
        counter.counts.iter().all(|&(id, fields)| id != stream || fields == Some(decoded_fields))
    }
}

impl Counter {
    fn end_frame(&mut self, mut block: Block) {
        let is_valid = !block.is_too_long() && block.strip().is_some();
        if is_valid && block.frame.flags & END_HEADERS == 0 {
            self.partial = Some(block);
            return;
        }
        if self.counts.len() == STREAMS_MAX as usize {
            self.counts.pop_front();
        }
        self.counts.push_back((block.frame.stream, count_fields(&block.bytes).filter(|_| is_valid)));
    }
}

impl Block {
    fn is_too_long(&self) -> bool {
        self.bytes.len() > HEAD_BYTES_MAX
    }

    /// Removes the padding and priority of a HEADERS frame (RFC 9113 §6.2). Returns `None` if the frame is
    /// too short.
    fn strip(&mut self) -> Option<()> {
        let has = |flag: u8| self.frame.kind == HEADERS && self.frame.flags & flag != 0;
        let padding = if has(PADDED) { usize::from(*self.bytes.first()?) } else { 0 };
        let prefix_bytes = usize::from(has(PADDED)) + if has(PRIORITY) { PRIORITY_BYTES } else { 0 };
        self.bytes = self.bytes.get(prefix_bytes..self.bytes.len().checked_sub(padding)?)?.to_vec();
        Some(())
    }
}

/// Counts the fields of an HPACK block (RFC 7541 §6). Returns `None` if it is truncated.
fn count_fields(mut block: &[u8]) -> Option<usize> {
    let mut fields = 0;
    while let Some(&first) = block.first() {
        let is_table_size = first & 0xe0 == 0x20;
        if first & 0x80 != 0 || is_table_size {
            read_integer(&mut block, if is_table_size { 5 } else { 7 })?;
        } else {
            let has_name = read_integer(&mut block, if first & 0x40 == 0 { 4 } else { 6 })? == 0;
            for _string in 0..=usize::from(has_name) {
                let bytes = read_integer(&mut block, 7)?;
                block = block.get(bytes..)?;
            }
        }
        fields += usize::from(!is_table_size);
    }
    Some(fields)
}

/// Reads an HPACK integer with a prefix of `bits` bits (RFC 7541 §5.1).
pub(super) fn read_integer(block: &mut &[u8], bits: u8) -> Option<usize> {
    let prefix_max = (1 << bits) - 1;
    let mut number = usize::from(block.split_off_first()? & prefix_max);
    if number < usize::from(prefix_max) {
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
    use crate::proxy::http2::frames::{DATA, FrameScanner, tests::frame};

    #[test]
    fn counts_every_hpack_representation() {
        let long = [&b"\x0f\x30\x7f\x01"[..], &[b'a'; 128]].concat();
        let forms: [&[u8]; 6] =
            [b"\x82", b"\xff\x01", b"\x41\x01a", b"\x40\x01a\x00", b"\x10\x81\x1f\x01b", &long];
        for form in forms {
            assert_eq!(count_fields(&[b"\x3f\xe1\x1f", form, form].concat()), Some(2), "{form:?}");
            assert!((1..form.len()).all(|cut| count_fields(&form[..cut]).is_none()), "{form:?}");
        }
    }

    #[test]
    fn any_other_frame_ends_an_unfinished_block() {
        for (kind, stream) in [(HEADERS, 1), (HEADERS, 3), (DATA, 1)] {
            let bytes = [
                frame(HEADERS, END_HEADERS, 1, b"\x83\x86\x84"),
                frame(HEADERS, 0, 1, b"\xbe"),
                frame(kind, END_HEADERS, stream, b"\x83\x86\x84"),
            ];
            let trailers = TrailerCounts::default();
            FrameScanner::after_preface(0).scan(&bytes.concat(), |piece| trailers.observe(piece));
            assert!(trailers.0.borrow().partial.is_none(), "{kind} on stream {stream}");
        }
    }

    #[test]
    fn count_is_independent_of_read_boundaries() {
        let bytes = [
            frame(HEADERS, END_HEADERS, 1, b"\x83\x86\x84"),
            frame(HEADERS, END_HEADERS, 3, b"\x83\x86\x84"),
            frame(HEADERS, PADDED | PRIORITY, 1, b"\x02\0\0\0\0\0\xbe\x40\x01\0\0"),
            frame(CONTINUATION, 0, 1, b"a\x01b"),
            frame(CONTINUATION, END_HEADERS, 1, b""),
        ]
        .concat();
        for size in 1..=bytes.len() {
            let mut scanner = FrameScanner::after_preface(0);
            let trailers = TrailerCounts::default();
            bytes.chunks(size).for_each(|part| scanner.scan(part, |piece| trailers.observe(piece)));
            assert_eq!(trailers.0.borrow().counts, [(1, Some(2))], "in parts of {size}");
            assert!(
                trailers.matches_count(1, 2) && !trailers.matches_count(1, 1) && trailers.matches_count(3, 0)
            );
        }
    }
}
