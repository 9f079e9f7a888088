//! Finds the frames in the bytes of a connection, before the library reads them or after it has written them.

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

/// One direction of a connection.
#[derive(Debug)]
pub(super) struct Frames {
    head: [u8; HEAD_BYTES],
    /// How much of the head is there.
    known: usize,
    /// Bytes until the next one.
    left: usize,
}

/// The head of a frame (§4.1).
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame {
    pub(super) bytes: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

/// What comes next on a connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Piece<'a> {
    Head(Frame),
    /// Some of what follows a head, or precedes the first.
    Payload(&'a [u8]),
}

impl Frames {
    /// Frames that follow as many other bytes.
    pub(super) fn behind(bytes: usize) -> Self {
        Self { head: [0; HEAD_BYTES], known: 0, left: bytes }
    }

    /// Looks at the next bytes, and tells what they are.
    pub(super) fn follow(&mut self, mut bytes: &[u8], mut found: impl FnMut(Piece<'_>)) {
        while !bytes.is_empty() {
            let (payload, rest) = bytes.split_at(self.left.min(bytes.len()));
            if !payload.is_empty() {
                self.left -= payload.len();
                found(Piece::Payload(payload));
            }
            let known = (HEAD_BYTES - self.known).min(rest.len());
            self.head[self.known..][..known].copy_from_slice(&rest[..known]);
            self.known += known;
            bytes = &rest[known..];
            if self.known == HEAD_BYTES {
                let [high, middle, low, kind, flags, stream @ ..] = self.head;
                self.known = 0;
                self.left = u32::from_be_bytes([0, high, middle, low]) as usize;
                let stream = u32::from_be_bytes(stream) & !RESERVED_BIT;
                found(Piece::Head(Frame { bytes: self.left, kind, flags, stream }));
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
    fn frames_are_found_however_they_are_cut() {
        let bytes =
            [b"PRI".to_vec(), frame(4, 0, 0, b""), frame(0, 1, 3, b"data"), frame(6, 0, 0, b"12345678")];
        let bytes = bytes.concat();
        for size in 1..=bytes.len() {
            let (mut frames, mut heads, mut payloads) = (Frames::behind(3), Vec::new(), Vec::new());
            for part in bytes.chunks(size) {
                frames.follow(part, |piece| match piece {
                    Piece::Head(frame) => heads.push((frame.kind, frame.stream, frame.bytes)),
                    Piece::Payload(bytes) => payloads.extend_from_slice(bytes),
                });
            }
            assert_eq!(heads, [(4, 0, 0), (0, 3, 4), (6, 0, 8)], "in parts of {size}");
            assert_eq!(payloads, b"PRIdata12345678", "in parts of {size}");
        }
    }
}
