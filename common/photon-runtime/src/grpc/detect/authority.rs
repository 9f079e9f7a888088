//! Rewrites invalid `:authority` headers in place, before the HTTP/2 library parses them.
//!
//! etcd's client 3.5.0, and some calls of older versions, send the name of an endpoint list as the authority,
//! such as `#initially=[127.0.0.1:2379]` or `etcd-endpoints://0xc0000e/127.0.0.1:2379` (etcd issue 13192). Go
//! servers accept that. Our HTTP/2 library rejects the request before it reaches a handler, and has no option
//! to allow it.
//!
//! The replacement has the same length, both encoded and decoded. Frame lengths are therefore unchanged, and
//! the HPACK dynamic tables of both sides (RFC 7541 §4) stay in sync. If a connection's first request needs
//! no rewrite, its later requests are not inspected.

use std::ops::Range;

use httlib_huffman::DecoderSpeed;
use http::uri::Authority;

/// The HTTP/2 client connection preface (RFC 9113 §3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// RFC 9113 §4.1: the length in 3 bytes, the type, flags, the stream.
const FRAME_HEAD_BYTES: usize = 9;
/// The default maximum frame size, which this server does not raise.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// RFC 9113 §6.2.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// The index of `:authority` in the HPACK static table (RFC 7541, Appendix A).
const AUTHORITY_INDEX: usize = 1;

/// Scans a client's HTTP/2 frames and replaces invalid authorities.
#[derive(Debug)]
pub(super) struct AuthorityRewriter {
    /// The number of bytes left before the next frame header.
    bytes_to_skip: usize,
    /// Whether this client has sent an invalid authority. If so, all its requests are inspected.
    has_rewritten: bool,
}

/// The result of scanning a buffer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ScanProgress {
    /// The bytes before this offset can be forwarded. The rest is an incomplete frame.
    Until(usize),
    /// Scanning is finished: all current and future bytes can be forwarded.
    Done,
}

impl AuthorityRewriter {
    pub(super) fn new() -> Self {
        Self { bytes_to_skip: PREFACE.len(), has_rewritten: false }
    }

    /// Scans the next bytes from the client and rewrites them in place.
    pub(super) fn scan(&mut self, bytes: &mut [u8]) -> ScanProgress {
        let mut offset = 0;
        loop {
            let skipped = self.bytes_to_skip.min(bytes.len() - offset);
            self.bytes_to_skip -= skipped;
            offset += skipped;
            let Some(&[high, middle, low, kind, flags, ..]) =
                bytes[offset..].first_chunk::<FRAME_HEAD_BYTES>()
            else {
                return ScanProgress::Until(offset);
            };
            let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
            let frame = offset + FRAME_HEAD_BYTES..offset + FRAME_HEAD_BYTES + length;
            if kind == HEADERS {
                if length > FRAME_BYTES_MAX {
                    return ScanProgress::Done;
                }
                let Some(payload) = bytes.get_mut(frame) else { return ScanProgress::Until(offset) };
                self.has_rewritten |= rewrite_authority(payload, flags).is_some();
                if !self.has_rewritten {
                    return ScanProgress::Done;
                }
            }
            self.bytes_to_skip = FRAME_HEAD_BYTES + length;
        }
    }
}

/// Replaces an invalid authority in a HEADERS payload. Returns `None` if it is valid or cannot be replaced.
fn rewrite_authority(payload: &mut [u8], flags: u8) -> Option<()> {
    let padding = if flags & PADDED == 0 { 0 } else { 1 };
    let priority = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
    let mut fields = HpackReader { block: payload, offset: padding + priority };
    let StringLiteral { range, is_huffman } = fields.find_authority()?;
    let text = payload.get_mut(range)?;
    let name = if is_huffman { huffman_decode(text)? } else { text.to_vec() };
    if name.is_empty() || Authority::try_from(&name[..]).is_ok() {
        return None;
    }
    match is_huffman {
        true => text.copy_from_slice(&huffman_placeholder(name.len(), text.len())?),
        false => text.fill(b'0'),
    }
    Some(())
}

fn huffman_encode(text: &[u8]) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    httlib_huffman::encode(text, &mut encoded).ok()?;
    Some(encoded)
}

/// Returns `None` if the string is malformed.
fn huffman_decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    httlib_huffman::decode(encoded, &mut text, DecoderSpeed::FourBits).ok()?;
    // The library accepts zero bits as padding, which RFC 7541 §5.2 forbids.
    (huffman_encode(&text)? == encoded).then_some(text)
}

/// Encodes a valid host name of `decoded_len` characters in exactly `encoded_len` bytes. Returns `None` if no
/// name is found.
fn huffman_placeholder(decoded_len: usize, encoded_len: usize) -> Option<Vec<u8>> {
    /// The length of the shortest code (RFC 7541, Appendix B).
    const BITS_MIN: usize = 5;
    /// Host name characters, each with the number of bits by which its code exceeds `BITS_MIN`.
    const SYMBOLS: [(usize, u8); 7] =
        [(8, b'$'), (6, b'+'), (5, b'!'), (3, b'X'), (2, b'B'), (1, b'-'), (0, b'0')];

    let mut spare_bits = (encoded_len * 8).checked_sub(decoded_len * BITS_MIN)?;
    let mut name = Vec::with_capacity(decoded_len);
    for _ in 0..decoded_len {
        let (extra_bits, symbol) = SYMBOLS.into_iter().find(|(bits, _)| *bits <= spare_bits)?;
        spare_bits -= extra_bits;
        name.push(symbol);
    }
    huffman_encode(&name).filter(|encoded| encoded.len() == encoded_len)
}

/// A cursor over the fields of an HPACK header block (RFC 7541 §6).
struct HpackReader<'a> {
    block: &'a [u8],
    offset: usize,
}

/// The location of an HPACK string literal (RFC 7541 §5.2).
struct StringLiteral {
    range: Range<usize>,
    is_huffman: bool,
}

impl HpackReader<'_> {
    /// Locates the value of `:authority`, if it is sent as a literal.
    fn find_authority(&mut self) -> Option<StringLiteral> {
        loop {
            let (name_bits, is_literal) = match self.block.get(self.offset)? {
                0x80.. => (7, false),
                0x40.. => (6, true),
                0x20.. => (5, false),
                _ => (4, true),
            };
            let name_index = self.read_integer(name_bits)?;
            if !is_literal {
                continue;
            }
            if name_index == 0 {
                self.read_string()?;
            }
            let value = self.read_string()?;
            if name_index == AUTHORITY_INDEX {
                return Some(value);
            }
        }
    }

    fn read_string(&mut self) -> Option<StringLiteral> {
        let is_huffman = self.block.get(self.offset)? & 0x80 != 0;
        let length = self.read_integer(7)?;
        let range = self.offset..self.offset.checked_add(length)?;
        self.offset = range.end;
        Some(StringLiteral { range, is_huffman })
    }

    /// Reads an integer with a prefix of `bits` bits (RFC 7541 §5.1). Three continuation bytes cover any
    /// length within a frame.
    fn read_integer(&mut self, bits: u32) -> Option<usize> {
        let prefix_max = (1 << bits) - 1;
        let mut number = usize::from(self.read_byte()?) & prefix_max;
        if number < prefix_max {
            return Some(number);
        }
        for shift in [0, 7, 14] {
            let byte = usize::from(self.read_byte()?);
            number += (byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn read_byte(&mut self) -> Option<u8> {
        let byte = self.block.get(self.offset).copied();
        self.offset += 1;
        byte
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        [&[0, length[0], length[1], kind, 4, 0, 0, 0, 1], payload].concat()
    }

    /// A HEADERS frame with `:method: POST`, `:scheme: http` and the authority without Huffman coding.
    fn request(authority: &[u8]) -> Vec<u8> {
        let length = u8::try_from(authority.len()).unwrap();
        frame(HEADERS, &[&[0x83, 0x86, 0x41, length], authority, &[0x0f, 0x0d, 0x01, b'0']].concat())
    }

    fn client_bytes(requests: &[Vec<u8>]) -> Vec<u8> {
        [PREFACE, &SETTINGS, &requests.concat()].concat()
    }

    #[test]
    fn scanning_stops_after_valid_first_request() {
        let bytes = client_bytes(&[request(b"127.0.0.1:2379"), request(b"#initially=[]")]);
        let mut output = bytes.clone();
        assert_eq!(AuthorityRewriter::new().scan(&mut output), ScanProgress::Done);
        assert_eq!(output, bytes);
    }

    #[test]
    fn replaces_invalid_authority_in_every_request() {
        let names: [&[u8]; 2] = [b"#initially=[127.0.0.1:2379]", b"etcd-endpoints://0xc00/127.0.0.1:2379"];
        let mut bytes = client_bytes(&names.map(request));
        let length = bytes.len();
        let mut rewriter = AuthorityRewriter::new();
        assert_eq!(rewriter.scan(&mut bytes), ScanProgress::Until(length));
        assert!(names.iter().all(|name| !bytes.windows(name.len()).any(|part| part == *name)));
        assert_eq!(bytes.iter().filter(|byte| **byte == b'0').count(), names.concat().len() + 3);
    }

    #[test]
    fn huffman_authority_keeps_encoded_and_decoded_length() {
        // RFC 7541, C.6.1.
        let encoded_url = [
            0x9d, 0x29, 0xad, 0x17, 0x18, 0x63, 0xc7, 0x8f, 0x0b, 0x97, 0xc8, 0xe9, 0xae, 0x82, 0xae, 0x43,
            0xd3,
        ];
        let block = [&[0x83, 0x41, 0x80 | 17], &encoded_url[..]].concat();
        let mut output = block.clone();
        rewrite_authority(&mut output, 0).unwrap();
        assert_eq!(output[..3], block[..3]);
        assert_eq!(huffman_decode(&output[3..]).unwrap().len(), "https://www.example.com".len());
    }

    proptest! {
        #[test]
        fn rewrite_is_independent_of_chunking(cuts in prop::collection::vec(1_usize..40, 0..20)) {
            let mut bytes = client_bytes(&[request(b"a/b"), frame(0, b"data"), request(b"#")]);
            let mut whole = bytes.clone();
                        AuthorityRewriter::new().scan(&mut whole);
            let mut rewriter = AuthorityRewriter::new();
                        let mut from = 0;
                        let mut to = 0;
            for cut in cuts.into_iter().chain([bytes.len()]) {
                to = (to + cut).min(bytes.len());
                match rewriter.scan(&mut bytes[from..to]) {
                    ScanProgress::Until(offset) => from += offset,
                    ScanProgress::Done => prop_assert!(false, "scanning must continue after a rewrite"),
                }
            }
            prop_assert_eq!(from, bytes.len());
            prop_assert_eq!(bytes, whole);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(mut bytes: Vec<u8>, flags: u8) {
            rewrite_authority(&mut bytes, flags);
            let mut rewriter = AuthorityRewriter { bytes_to_skip: 0, has_rewritten: false };
            if let ScanProgress::Until(offset) = rewriter.scan(&mut bytes) {
                prop_assert!(offset <= bytes.len());
            }
        }
    }

    #[test]
    fn decodes_huffman_rfc_examples() {
        // RFC 7541, C.4.1 and C.6.1.
        let host = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(huffman_decode(&host).unwrap(), b"www.example.com");
        let url = [
            0x9d, 0x29, 0xad, 0x17, 0x18, 0x63, 0xc7, 0x8f, 0x0b, 0x97, 0xc8, 0xe9, 0xae, 0x82, 0xae, 0x43,
            0xd3,
        ];
        assert_eq!(huffman_decode(&url).unwrap(), b"https://www.example.com");
        assert_eq!(huffman_decode(&[0x00]), None);
    }

    proptest! {
        #[test]
        fn placeholder_matches_encoded_and_decoded_length(text in "[ -\\[\\]-~]{1,80}") {
            let bytes = huffman_encode(text.as_bytes()).unwrap().len();
            if let Some(placeholder) = huffman_placeholder(text.len(), bytes) {
                prop_assert_eq!(placeholder.len(), bytes);
                let name = huffman_decode(&placeholder).unwrap();
                prop_assert_eq!(name.len(), text.len());
                prop_assert!(Authority::try_from(&name[..]).is_ok());
            } else {
                prop_assert!(text.contains(['^', '}', '<', '`', '{', '#', '>', '[', ']', '@', '~', '$']), "{text}");
            }
        }

        #[test]
        fn huffman_decoder_never_panics(bytes: Vec<u8>) {
            huffman_decode(&bytes);
        }
    }
}
