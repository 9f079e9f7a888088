//! Finds frame boundaries in a connection's bytes, before `h2` reads them or after it has written them.

// Types and flags (RFC 9113 §6).
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const CONTINUATION: u8 = 9;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
pub(super) const PADDED: u8 = 8;
pub(super) const PRIORITY: u8 = 0x20;

pub(super) const HEAD_BYTES: usize = 9;
const RESERVED_BIT: u32 = 1 << 31;

/// An incremental frame parser for one direction of a connection.
#[derive(Debug)]
pub(super) struct FrameScanner {
    head: [u8; HEAD_BYTES],
    /// The number of bytes of `head` received so far.
    head_len: usize,
    /// The number of bytes before the next frame header.
    remaining: usize,
}

/// A frame header (RFC 9113 §4.1).
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame {
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

/// A frame header or a run of payload bytes.
#[derive(Debug, Clone, Copy)]
pub(super) enum FramePart<'a> {
    Head(Frame),
    /// Part of a frame's payload, or of the connection preface.
    Payload(&'a [u8]),
}

impl FrameScanner {
    /// Creates a scanner whose first frame follows a preface of `bytes` bytes.
    pub(super) fn after_preface(bytes: usize) -> Self {
        Self { head: [0; HEAD_BYTES], head_len: 0, remaining: bytes }
    }

    /// Scans the next bytes of the connection, and calls `on_part` for each part.
    pub(super) fn scan(&mut self, mut bytes: &[u8], mut on_part: impl FnMut(FramePart<'_>)) {
        while !bytes.is_empty() {
            let (payload, rest) = bytes.split_at(self.remaining.min(bytes.len()));
            if !payload.is_empty() {
                self.remaining -= payload.len();
                on_part(FramePart::Payload(payload));
            }
            let copied = (HEAD_BYTES - self.head_len).min(rest.len());
            self.head[self.head_len..][..copied].copy_from_slice(&rest[..copied]);
            self.head_len += copied;
            bytes = &rest[copied..];
            if self.head_len == HEAD_BYTES {
                let [high, middle, low, kind, flags, stream @ ..] = self.head;
                self.head_len = 0;
                self.remaining = u32::from_be_bytes([0, high, middle, low]) as usize;
                let stream = u32::from_be_bytes(stream) & !RESERVED_BIT;
                on_part(FramePart::Head(Frame { length: self.remaining, kind, flags, stream }));
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::proxy::http2) fn frame(kind: u8, flags: u8, stream: u8, data: &[u8]) -> Vec<u8> {
        let bytes = u8::try_from(data.len()).unwrap();
        [&[0, 0, bytes, kind, flags, 0, 0, 0, stream][..], data].concat()
    }

    #[test]
    fn scan_is_independent_of_read_boundaries() {
        let bytes =
            [b"PRI".to_vec(), frame(4, 0, 0, b""), frame(0, 1, 3, b"data"), frame(6, 0, 0, b"12345678")];
        let bytes = bytes.concat();
        for size in 1..=bytes.len() {
            let mut scanner = FrameScanner::after_preface(3);
            let mut heads = Vec::new();
            let mut payloads = Vec::new();
            for part in bytes.chunks(size) {
                scanner.scan(part, |piece| match piece {
                    FramePart::Head(frame) => heads.push((frame.kind, frame.stream, frame.length)),
                    FramePart::Payload(bytes) => payloads.extend_from_slice(bytes),
                });
            }
            assert_eq!(heads, [(4, 0, 0), (0, 3, 4), (6, 0, 8)], "in parts of {size}");
            assert_eq!(payloads, b"PRIdata12345678", "in parts of {size}");
        }
    }
}
