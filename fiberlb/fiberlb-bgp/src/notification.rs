//! The NOTIFICATION message, which ends a session and gives the reason (RFC 4271 §4.5 and §6, RFC 4486, RFC
//! 6608).

use std::fmt;

/// The maximum length of a shutdown communication (RFC 8203 §2).
const TEXT_BYTES_MAX: usize = 128;
const CEASE: u8 = 6;

/// A NOTIFICATION message: the reason why one side ends a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    pub(crate) code: u8,
    pub(crate) subcode: u8,
    pub(crate) data: Vec<u8>,
}

impl Notification {
    pub(crate) fn new(code: u8, subcode: u8, data: &[u8]) -> Self {
        Self { code, subcode, data: data.to_vec() }
    }

    /// An administrative shutdown. `reason` is for the router's operators, and is truncated if it is too
    /// long.
    pub(crate) fn shutdown(reason: &str) -> Self {
        let mut ends = (0..=reason.len().min(TEXT_BYTES_MAX)).rev();
        let text = ends.find_map(|end| reason.get(..end)).unwrap_or_default();
        let length = u8::try_from(text.len()).unwrap_or_default();
        Self { code: CEASE, subcode: 2, data: [&[length], text.as_bytes()].concat() }
    }

    /// Parses a message body. Returns `None` if it is too short.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let ([code, subcode], data) = body.split_first_chunk::<2>()?;
        Some(Self::new(*code, *subcode, data))
    }

    pub(crate) fn body(&self) -> Vec<u8> {
        [&[self.code, self.subcode][..], &self.data].concat()
    }

    /// The shutdown communication from the peer's operator, if any.
    fn text(&self) -> Option<&str> {
        let may_have_text = self.code == CEASE && matches!(self.subcode, 2 | 4);
        let (length, text) = self.data.split_first().filter(|_| may_have_text)?;
        let text = std::str::from_utf8(text.get(..usize::from(*length))?).ok()?;
        Some(text).filter(|text| !text.is_empty())
    }

    fn description(&self) -> &'static str {
        match (self.code, self.subcode) {
            (1, _) => "the peer reports a message header error",
            (2, 2) => "the peer expects a different AS",
            (2, 3) => "the peer rejected the router ID",
            (2, 6) => "the peer rejected the hold time",
            (2, _) => "the peer rejected the OPEN message",
            (3, _) => "the peer rejected an UPDATE message",
            (4, _) => "the peer's hold timer expired",
            (5, _) => "the peer reports an unexpected message",
            (CEASE, 1) => "the peer's prefix limit was reached",
            (CEASE, 2) => "administrative shutdown by the peer",
            (CEASE, 3) => "the peer removed this neighbor",
            (CEASE, 4 | 9) => "administrative reset by the peer",
            (CEASE, 5) => "the peer rejected the connection",
            (CEASE, 6) => "the peer's configuration changed",
            (CEASE, 7) => "connection collision",
            (CEASE, 8) => "the peer is out of resources",
            _ => "unknown error from the peer",
        }
    }
}

impl fmt::Display for Notification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.description())?;
        if let Some(text) = self.text() {
            // Debug formatting escapes control characters in the router's text.
            write!(f, ", {text:?}")?;
        }
        write!(f, " (BGP error {}/{})", self.code, self.subcode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_text_round_trips() {
        let original = Notification::shutdown("FiberLB ends");
        assert_eq!(original.body(), b"\x06\x02\x0cFiberLB ends");
        let parsed = Notification::read(&original.body()).unwrap();
        assert_eq!(
            parsed.to_string(),
            "administrative shutdown by the peer, \"FiberLB ends\" (BGP error 6/2)"
        );
        let long = Notification::shutdown(&"é".repeat(65));
        assert_eq!(long.text(), Some("é".repeat(64).as_str()));
    }

    #[test]
    fn empty_or_malformed_shutdown_text_is_ignored() {
        for data in [&b""[..], b"\0", b"\x05four", b"\x01\xff"] {
            let rendered = Notification::new(6, 2, data).to_string();
            assert_eq!(rendered, "administrative shutdown by the peer (BGP error 6/2)");
        }
        assert!(Notification::new(6, 4, b"\x01\x1b").to_string().contains(r#""\u{1b}""#));
        assert!(Notification::read(&[6]).is_none());
    }
}
