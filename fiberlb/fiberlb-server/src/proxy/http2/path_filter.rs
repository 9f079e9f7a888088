//! Applies [`mask`] to `:path` in a client's HEADERS frames, before the `h2` crate reads them. Everything else passes unchanged, as does a
//! frame that is malformed or would grow too large.

use std::mem;

use bytes::{Buf as _, Bytes};
use httlib_huffman::DecoderSpeed;
use tokio::io::ReadBuf;

use super::{
    frames::{HEAD_BYTES, HEADERS, PADDED, PRIORITY},
    path_mask::mask,
    trailers::{PRIORITY_BYTES, number},
};

/// The default of SETTINGS_MAX_FRAME_SIZE, which is never raised.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct PathFilter {
    /// Bytes that pass unread before the next frame.
    skip: usize,
    /// The start of a frame header, or of a HEADERS frame.
    partial: Vec<u8>,
    output: Bytes,
}

impl PathFilter {
    pub(super) fn after_preface(bytes: usize) -> Self {
        Self { skip: bytes, ..Self::default() }
    }

    /// Takes the next bytes. True if they can be used in place; otherwise [`read`](Self::read) yields what replaces them.
    pub(super) fn passes(&mut self, bytes: &[u8]) -> bool {
        let mut joined = mem::take(&mut self.partial);
        let input = if joined.is_empty() {
            bytes
        } else {
            joined.extend_from_slice(bytes);
            &joined
        };
        let (mut at, mut copied, mut output) = (self.skip, 0, Vec::new());
        while let Some(&[high, middle, low, kind, ..]) = input.get(at..at + HEAD_BYTES) {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let end = at + HEAD_BYTES + length;
            if kind == HEADERS && length <= PAYLOAD_BYTES_MAX {
                let Some(frame) = input.get(at..end) else { break };
                if let Some(frame) = rewrite(frame) {
                    output.extend_from_slice(&input[copied..at]);
                    output.extend(frame);
                    copied = end;
                }
            }
            at = end;
        }
        let done = at.min(input.len());
        self.skip = at - done;
        if joined.is_empty() && copied == 0 && done == input.len() {
            return true;
        }
        output.extend_from_slice(&input[copied..done]);
        self.output = output.into();
        self.partial = if done == 0 && !joined.is_empty() { joined } else { input[done..].to_vec() };
        false
    }

    /// Moves pending output into `buffer`; false if there is none.
    pub(super) fn read(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let has_output = self.output.has_remaining();
        buffer.put_slice(&self.output.split_to(self.output.len().min(buffer.remaining())));
        has_output
    }
}

/// The frame with its path masked; `None` if it stays as it is (RFC 7541 §6).
fn rewrite(frame: &[u8]) -> Option<Vec<u8>> {
    let has = |flag: u8| usize::from(frame[4] & flag != 0);
    let end = frame.len().checked_sub(has(PADDED) * usize::from(*frame.get(HEAD_BYTES)?))?;
    let mut block = frame.get(HEAD_BYTES + has(PADDED) + has(PRIORITY) * PRIORITY_BYTES..end)?;
    // Pseudo-headers come first: at most five, after at most two table size updates.
    for _field in 0..7 {
        let bits = match block.first()? {
            0x80.. => 7,
            0x40.. => 6,
            0x20.. => 5,
            _ => 4,
        };
        let is_path = match (bits, number(&mut block, bits)?) {
            (5 | 7, _) => continue,
            (_, 0) => decode(string(&mut block)?)? == b":path",
            (_, index) => matches!(index, 4 | 5),
        };
        let (start, value) = (end - block.len(), string(&mut block)?);
        if is_path {
            let path = mask(&decode(value)?)?;
            let mut frame =
                [&frame[..start], &length_prefix(path.len()), &path, &frame[end - block.len()..]].concat();
            let length = frame.len() - HEAD_BYTES;
            frame[..3].copy_from_slice(&u32::try_from(length).ok()?.to_be_bytes()[1..]);
            return (length <= PAYLOAD_BYTES_MAX).then_some(frame);
        }
    }
    None
}

/// Takes a string literal: whether it is Huffman-coded, and its bytes.
fn string<'a>(block: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let (is_coded, length) = (block.first()? & 0x80 != 0, number(block, 7)?);
    Some((is_coded, block.split_off(..length)?))
}

fn decode((is_coded, bytes): (bool, &[u8])) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len() * 2);
    match is_coded {
        true => httlib_huffman::decode(bytes, &mut text, DecoderSpeed::FourBits).ok()?,
        false => text.extend_from_slice(bytes),
    }
    Some(text)
}

fn length_prefix(length: usize) -> Vec<u8> {
    let Some(mut rest) = length.checked_sub(0x7f) else { return vec![length.to_le_bytes()[0]] };
    let mut prefix = vec![0x7f];
    while rest >= 0x80 {
        prefix.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    prefix.push(rest.to_le_bytes()[0]);
    prefix
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::{super::frames::tests::frame, *};

    #[test]
    fn path_is_masked_however_the_stream_is_split() {
        let path = format!("/?q=\"{}\"", "a".repeat(130)).into_bytes();
        let mut coded = Vec::new();
        httlib_huffman::encode(&path, &mut coded).unwrap();
        let stream = |length: &[u8], value: &[u8]| {
            let headers = frame(HEADERS, PADDED, 1, &[&[1, 0x82, 0x44], length, value, &[0x86, 0]].concat());
            [b"PRI", &headers[..], &frame(0, 0, 1, &path), &headers].concat()
        };
        let sent = stream(&[0x80 | u8::try_from(coded.len()).unwrap()], &coded);
        for size in 1..=sent.len() {
            let (mut filter, mut memory) = (PathFilter::after_preface(3), [0; 1_024]);
            let mut received = ReadBuf::new(&mut memory);
            for packet in sent.chunks(size) {
                if filter.passes(packet) {
                    received.put_slice(packet);
                }
                filter.read(&mut received);
            }
            assert_eq!(received.filled(), stream(&[0x7f, 9], &mask(&path).unwrap()));
        }
    }

    #[test]
    fn random_paths_leave_a_well_formed_frame() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..50_000 {
            let length = random.random_range(0..12);
            let value = (0..length).map(|_| random.random::<u8>() | [0, 0xff][random.random_range(0..2)]);
            let block: Vec<u8> = [4, 0x80 | length].into_iter().chain(value).collect();
            if let Some(rewritten) = rewrite(&frame(HEADERS, random.random(), 1, &block)) {
                assert_eq!(usize::from(rewritten[2]) + HEAD_BYTES, rewritten.len());
            }
        }
    }
}
