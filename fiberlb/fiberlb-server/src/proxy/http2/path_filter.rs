//! Applies [`mask`] to `:path` in a client's HEADERS frames, before the `h2` crate reads them. Everything
//! else passes unchanged, as does a frame that is malformed or would grow too large.

use std::mem;

use bytes::{Buf as _, Bytes};
use httlib_huffman::DecoderSpeed;
use tokio::io::ReadBuf;

use super::{
    frames::{HEAD_BYTES, HEADERS, PADDED, PRIORITY},
    path_mask::mask,
    trailers::{PRIORITY_BYTES, read_integer},
};

/// The default of SETTINGS_MAX_FRAME_SIZE, which is never raised.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct PathFilter {
    /// The number of bytes to pass through before the next frame header.
    skip: usize,
    /// The start of a frame header, or of a HEADERS frame.
    partial: Vec<u8>,
    output: Bytes,
}

impl PathFilter {
    pub(super) fn after_preface(bytes: usize) -> Self {
        Self { skip: bytes, ..Self::default() }
    }

    /// Processes the next bytes. Returns true if they can be used unchanged; otherwise [`read`](Self::read)
    /// yields their replacement.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> bool {
        let mut joined = mem::take(&mut self.partial);
        let input = if joined.is_empty() {
            bytes
        } else {
            joined.extend_from_slice(bytes);
            &joined
        };
        let mut offset = self.skip;
        let mut copied = 0;
        let mut output = Vec::new();
        while let Some(&[high, middle, low, kind, ..]) = input.get(offset..offset + HEAD_BYTES) {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let end = offset + HEAD_BYTES + length;
            if kind == HEADERS && length <= PAYLOAD_BYTES_MAX {
                let Some(frame) = input.get(offset..end) else { break };
                if let Some(frame) = rewrite(frame) {
                    output.extend_from_slice(&input[copied..offset]);
                    output.extend(frame);
                    copied = end;
                }
            }
            offset = end;
        }
        let processed = offset.min(input.len());
        self.skip = offset - processed;
        if joined.is_empty() && copied == 0 && processed == input.len() {
            return true;
        }
        output.extend_from_slice(&input[copied..processed]);
        self.output = output.into();
        self.partial =
            if processed == 0 && !joined.is_empty() { joined } else { input[processed..].to_vec() };
        false
    }

    /// Moves pending output into `buffer`; false if there is none.
    pub(super) fn read(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let has_output = self.output.has_remaining();
        let len = self.output.len().min(buffer.remaining());
        buffer.put_slice(&self.output.split_to(len));
        has_output
    }
}

/// Returns the frame with its path masked, or `None` to leave it unchanged (RFC 7541 §6).
fn rewrite(frame: &[u8]) -> Option<Vec<u8>> {
    let has = |flag: u8| usize::from(frame[4] & flag != 0);
    let padding = has(PADDED) * usize::from(*frame.get(HEAD_BYTES)?);
    let end = frame.len().checked_sub(padding)?;
    let block_start = HEAD_BYTES + has(PADDED) + has(PRIORITY) * PRIORITY_BYTES;
    let mut block = frame.get(block_start..end)?;
    // Pseudo-headers come first: at most five, after at most two table size updates.
    for _field in 0..7 {
        let bits = match block.first()? {
            0x80.. => 7,
            0x40.. => 6,
            0x20.. => 5,
            _ => 4,
        };
        let is_path = match (bits, read_integer(&mut block, bits)?) {
            (5 | 7, _) => continue,
            (_, 0) => decode(read_string(&mut block)?)? == b":path",
            (_, index) => matches!(index, 4 | 5),
        };
        let start = end - block.len();
        let value = read_string(&mut block)?;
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

/// Reads an HPACK string literal. Returns whether it is Huffman-coded, and its bytes.
fn read_string<'a>(block: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_huffman = block.first()? & 0x80 != 0;
    let length = read_integer(block, 7)?;
    Some((is_huffman, block.split_off(..length)?))
}

fn decode((is_huffman, bytes): (bool, &[u8])) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len() * 2);
    match is_huffman {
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
        let mut encoded = Vec::new();
        httlib_huffman::encode(&path, &mut encoded).unwrap();
        let stream = |length: &[u8], value: &[u8]| {
            let headers = frame(HEADERS, PADDED, 1, &[&[1, 0x82, 0x44], length, value, &[0x86, 0]].concat());
            [b"PRI", &headers[..], &frame(0, 0, 1, &path), &headers].concat()
        };
        let sent = stream(&[0x80 | u8::try_from(encoded.len()).unwrap()], &encoded);
        for size in 1..=sent.len() {
            let mut filter = PathFilter::after_preface(3);
            let mut memory = [0; 1_024];
            let mut received = ReadBuf::new(&mut memory);
            for packet in sent.chunks(size) {
                if filter.feed(packet) {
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
