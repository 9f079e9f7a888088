//! Session tokens, which let an eventual read see an earlier write on any replica.
//!
//! A token holds only a region and an applied index of its log. Callers send tokens back, so a malformed one
//! is rejected instead of being interpreted as an arbitrary index.

use bytes::{BufMut as _, Bytes, BytesMut};

const FORMAT: u8 = 1;
const LENGTH: usize = 17;

/// A position in a region's Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Session {
    /// The region's id.
    pub(crate) region: u64,
    /// The last log index that was seen.
    pub(crate) index: u64,
}

impl Session {
    /// Encodes the session as an opaque token.
    pub(crate) fn encode(self) -> Bytes {
        let mut token = BytesMut::with_capacity(LENGTH);
        token.put_u8(FORMAT);
        token.put_u64(self.region);
        token.put_u64(self.index);
        token.freeze()
    }

    /// Decodes a token. Returns `None` if it is malformed.
    pub(crate) fn decode(token: &[u8]) -> Option<Self> {
        let (&format, rest) = token.split_first()?;
        let (region, index) = rest.split_first_chunk::<8>()?;
        let index = <[u8; 8]>::try_from(index).ok()?;
        (format == FORMAT)
            .then(|| Self { region: u64::from_be_bytes(*region), index: u64::from_be_bytes(index) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips() {
        let session = Session { region: 1, index: u64::MAX - 1 };
        assert_eq!(Session::decode(&session.encode()), Some(session));
    }

    #[test]
    fn decode_rejects_malformed_tokens() {
        let token = Session { region: 1, index: 2 }.encode();
        let mut other_format = token.to_vec();
        other_format[0] = 9;
        let longer = [&token[..], b"x"].concat();
        for bytes in [&b""[..], &token[..16], &other_format, &longer] {
            assert_eq!(Session::decode(bytes), None, "{bytes:?}");
        }
    }
}
