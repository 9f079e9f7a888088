//! Requests whose `:authority` names no host, mended where they lie.
//!
//! etcd's client 3.5.0 and some calls of older ones send the name of a list of endpoints, such as
//! `#initially=[127.0.0.1:2379]` or `etcd-endpoints://0xc0000e/127.0.0.1:2379` (etcd's issue 13192). Servers in Go take
//! it; the HTTP/2 library here refuses the request before anybody sees it, and has no option.
//!
//! Another name of as many letters takes its place, encoded in as many bytes. So no frame changes its length, and the
//! tables of both sides, in which the header may be kept for later requests (RFC 7541 §4), stay in step. Who speaks
//! properly is looked at once: in the first request of the connection.

use std::ops::Range;

use http::uri::Authority;

use super::huffman;

/// What a client begins HTTP/2 with (RFC 9113 §3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// RFC 9113 §4.1: the length in 3 bytes, the type, flags, the stream.
const FRAME_HEAD_BYTES: usize = 9;
/// No frame is longer unless the server says that it may be, which ours does not.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// RFC 9113 §6.2.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// `:authority` among the headers that everybody knows (RFC 7541, Appendix A).
const AUTHORITY: usize = 1;

/// Goes over what a client sends.
#[derive(Debug)]
pub(super) struct Mender {
    /// What is still to come of something that needs no look.
    passes: usize,
    /// This client does it, so each of its requests is looked at.
    has_mended: bool,
}

/// How far the bytes were looked at.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Looked {
    /// So many may be passed on; the others are a request of which more must come.
    Until(usize),
    /// All may be passed on, and whatever comes.
    Over,
}

impl Mender {
    pub(super) fn new() -> Self {
        Self { passes: PREFACE.len(), has_mended: false }
    }

    /// Looks at what comes next, and mends it.
    pub(super) fn look(&mut self, bytes: &mut [u8]) -> Looked {
        let mut place = 0;
        loop {
            let passing = self.passes.min(bytes.len() - place);
            (self.passes, place) = (self.passes - passing, place + passing);
            let Some(&[high, middle, low, kind, flags, ..]) =
                bytes[place..].first_chunk::<FRAME_HEAD_BYTES>()
            else {
                return Looked::Until(place);
            };
            let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
            let frame = place + FRAME_HEAD_BYTES..place + FRAME_HEAD_BYTES + length;
            if kind == HEADERS {
                if length > FRAME_BYTES_MAX {
                    return Looked::Over;
                }
                let Some(payload) = bytes.get_mut(frame) else { return Looked::Until(place) };
                self.has_mended |= mend(payload, flags).is_some();
                if !self.has_mended {
                    return Looked::Over;
                }
            }
            self.passes = FRAME_HEAD_BYTES + length;
        }
    }
}

/// Mends a frame of headers; `None` if there is nothing to mend, or no way to.
fn mend(payload: &mut [u8], flags: u8) -> Option<()> {
    let padding = if flags & PADDED == 0 { 0 } else { 1 };
    let priority = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
    let mut fields = Fields { block: payload, place: padding + priority };
    let Text { place, is_huffman } = fields.authority()?;
    let text = payload.get_mut(place)?;
    let name = if is_huffman { huffman::decode(text)? } else { text.to_vec() };
    if name.is_empty() || Authority::try_from(&name[..]).is_ok() {
        return None;
    }
    match is_huffman {
        true => text.copy_from_slice(&huffman::filling(name.len(), text.len())?),
        false => text.fill(b'0'),
    }
    Some(())
}

/// The fields of a block of headers (RFC 7541 §6).
struct Fields<'a> {
    block: &'a [u8],
    place: usize,
}

/// A text in a block (RFC 7541 §5.2).
struct Text {
    place: Range<usize>,
    is_huffman: bool,
}

impl Fields<'_> {
    /// Where the value of `:authority` is, if it is spelled out.
    fn authority(&mut self) -> Option<Text> {
        loop {
            let (name_bits, is_spelled_out) = match self.block.get(self.place)? {
                0x80.. => (7, false),
                0x40.. => (6, true),
                0x20.. => (5, false),
                _ => (4, true),
            };
            let name = self.number(name_bits)?;
            if !is_spelled_out {
                continue;
            }
            if name == 0 {
                self.text()?;
            }
            let value = self.text()?;
            if name == AUTHORITY {
                return Some(value);
            }
        }
    }

    fn text(&mut self) -> Option<Text> {
        let is_huffman = self.block.get(self.place)? & 0x80 != 0;
        let length = self.number(7)?;
        let place = self.place..self.place.checked_add(length)?;
        self.place = place.end;
        Some(Text { place, is_huffman })
    }

    /// A number whose first bits share a byte (RFC 7541 §5.1); none here is longer than a frame.
    fn number(&mut self, bits: u32) -> Option<usize> {
        let most = (1 << bits) - 1;
        let mut number = usize::from(self.next()?) & most;
        if number < most {
            return Some(number);
        }
        for place in [0, 7, 14] {
            let byte = usize::from(self.next()?);
            number += (byte & 0x7f) << place;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn next(&mut self) -> Option<u8> {
        let byte = self.block.get(self.place).copied();
        self.place += 1;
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

    /// POST, http, and then the authority as it is.
    fn request(authority: &[u8]) -> Vec<u8> {
        let length = u8::try_from(authority.len()).unwrap();
        frame(HEADERS, &[&[0x83, 0x86, 0x41, length], authority, &[0x0f, 0x0d, 0x01, b'0']].concat())
    }

    fn opening(requests: &[Vec<u8>]) -> Vec<u8> {
        [PREFACE, &SETTINGS, &requests.concat()].concat()
    }

    #[test]
    fn proper_client_is_looked_at_once_and_nothing_is_changed() {
        let bytes = opening(&[request(b"127.0.0.1:2379"), request(b"#initially=[]")]);
        let mut looked = bytes.clone();
        assert_eq!(Mender::new().look(&mut looked), Looked::Over);
        assert_eq!(looked, bytes);
    }

    #[test]
    fn names_that_are_no_hosts_are_replaced_in_each_request() {
        let names: [&[u8]; 2] = [b"#initially=[127.0.0.1:2379]", b"etcd-endpoints://0xc00/127.0.0.1:2379"];
        let mut bytes = opening(&names.map(request));
        let (length, mut mender) = (bytes.len(), Mender::new());
        assert_eq!(mender.look(&mut bytes), Looked::Until(length));
        assert!(names.iter().all(|name| !bytes.windows(name.len()).any(|part| part == *name)));
        assert_eq!(bytes.iter().filter(|byte| **byte == b'0').count(), names.concat().len() + 3);
    }

    #[test]
    fn name_in_huffmans_code_keeps_its_letters_and_its_bytes() {
        // RFC 7541, C.6.1.
        let place = [
            0x9d, 0x29, 0xad, 0x17, 0x18, 0x63, 0xc7, 0x8f, 0x0b, 0x97, 0xc8, 0xe9, 0xae, 0x82, 0xae, 0x43,
            0xd3,
        ];
        let block = [&[0x83, 0x41, 0x80 | 17], &place[..]].concat();
        let mut mended = block.clone();
        mend(&mut mended, 0).unwrap();
        assert_eq!(mended[..3], block[..3]);
        assert_eq!(huffman::decode(&mended[3..]).unwrap().len(), "https://www.example.com".len());
    }

    proptest! {
        #[test]
        fn request_is_mended_however_it_comes_in_pieces(cuts in prop::collection::vec(1_usize..40, 0..20)) {
            let mut bytes = opening(&[request(b"a/b"), frame(0, b"data"), request(b"#")]);
            let whole = { let mut whole = bytes.clone(); Mender::new().look(&mut whole); whole };
            let (mut mender, mut from, mut to) = (Mender::new(), 0, 0);
            for cut in cuts.into_iter().chain([bytes.len()]) {
                to = (to + cut).min(bytes.len());
                match mender.look(&mut bytes[from..to]) {
                    Looked::Until(place) => from += place,
                    Looked::Over => prop_assert!(false, "it is looked at for ever"),
                }
            }
            prop_assert_eq!(from, bytes.len());
            prop_assert_eq!(bytes, whole);
        }

        #[test]
        fn any_bytes_are_passed_on(mut bytes: Vec<u8>, flags: u8) {
            mend(&mut bytes, flags);
            let mut mender = Mender { passes: 0, has_mended: false };
            if let Looked::Until(place) = mender.look(&mut bytes) {
                prop_assert!(place <= bytes.len());
            }
        }
    }
}
