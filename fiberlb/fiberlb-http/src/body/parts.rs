//! Splits a body into data, framing and trailers, for forwarding over a protocol without chunked encoding,
//! such as HTTP/2.

use memchr::memchr;

use super::{Body, State};
use crate::{Fault, name::Name};

/// The kind of a body segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Payload data.
    Data,
    /// A chunk's size line or trailing line break.
    Framing,
    /// Trailers, if there are any, and the empty line that ends the message.
    Trailers,
}

impl Body {
    /// Whether the next segment is payload data. A caller under flow control can then limit the input that it
    /// passes.
    pub fn is_in_data(&self) -> bool {
        matches!(self.0, State::Remaining(1..) | State::Chunk(_) | State::UntilClose)
    }

    /// Consumes the next segment of `input`, and returns its kind and length. Returns `None` if more input is
    /// needed or the body is complete.
    ///
    /// # Errors
    /// As for [`take`](Self::take).
    pub fn take_part(&mut self, input: &[u8]) -> Result<Option<(Part, usize)>, Fault> {
        let part = match self.0 {
            _ if self.is_in_data() => Part::Data,
            State::Trailers => Part::Trailers,
            _ => Part::Framing,
        };
        Ok(self.step(input)?.map(|bytes| (part, bytes)))
    }

    /// Parses the fields of a [`Part::Trailers`] segment.
    pub fn trailers(part: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
        part.split(|byte| *byte == b'\n').filter_map(|line| {
            let (name, value) = line.split_at(memchr(b':', line)?);
            Some((std::str::from_utf8(name).ok()?, value[1..].trim_ascii()))
        })
    }

    /// Whether a trailer with this name may be forwarded.
    pub fn may_trail(name: &str) -> bool {
        Name::may_trail(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Framing;

    #[test]
    fn take_part_splits_chunked_body() {
        let mut rest = &b"3\r\nabc\r\n0\r\ngrpc-status: 0\r\nx-a:b:c\r\n\r\nHTTP/1.1"[..];
        let mut body = Body::new(Framing::Chunked);
        let mut parts = Vec::new();
        while let Some((part, bytes)) = body.take_part(rest).unwrap() {
            parts.push((part, &rest[..bytes]));
            rest = &rest[bytes..];
        }
        let trailers = &b"grpc-status: 0\r\nx-a:b:c\r\n\r\n"[..];
        let framing = |text: &'static str| (Part::Framing, text.as_bytes());
        let data = (Part::Data, &b"abc"[..]);
        let expected =
            [framing("3\r\n"), data, framing("\r\n"), framing("0\r\n"), (Part::Trailers, trailers)];
        assert_eq!(parts, expected);
        assert!(body.is_complete() && !body.is_in_data() && rest == b"HTTP/1.1");
        let fields: Vec<_> = Body::trailers(trailers).collect();
        assert_eq!(fields, [("grpc-status", &b"0"[..]), ("x-a", &b"b:c"[..])]);
    }

    #[test]
    fn framing_and_proxy_headers_are_not_valid_trailers() {
        assert!(Body::may_trail("grpc-status"));
        assert!(!Body::may_trail("content-length") && !Body::may_trail("x_forwarded_for"));
        assert!(!Body::may_trail("x-ssl-client-has-cert"));
    }
}
