//! Interprets the headers that determine a message's framing and the state of its connection.

use httparse::Header;

use crate::{
    Fault, Framing, Version,
    name::{Name, is_end_to_end},
};

/// The maximum number of options in a message's `Connection` headers. Each may name a header, which costs a
/// scan of all headers.
const CONNECTION_OPTIONS_MAX: usize = 32;

/// Name prefixes of the upgrade protocols that carry HTTP: HTTP/2, other HTTP versions, and TLS (RFC 2817).
const HTTP_CARRIER_PREFIXES: [&str; 3] = ["h2", "http", "tls"];

/// A message's headers, indexed by [`Name`].
pub(crate) struct KnownHeader<'h, 'a> {
    headers: &'h [Header<'a>],
    /// For each [`Name`], the bitmask of the headers with that name.
    masks: [u128; Name::COUNT],
}

/// The options in a message's `Connection` headers.
#[derive(Debug, Default)]
pub(crate) struct Connection {
    close: bool,
    keep_alive: bool,
    /// The message requests or accepts a protocol upgrade.
    pub(crate) upgrade: bool,
    /// The bitmask of the headers that `Connection` declares as hop-by-hop.
    pub(crate) hop_by_hop: u128,
}

impl Connection {
    /// Whether more messages may follow (RFC 9112 §9.3).
    pub(crate) fn persists(&self, version: Version) -> bool {
        !self.close && (self.keep_alive || version == Version::Http11)
    }
}

impl<'h, 'a> KnownHeader<'h, 'a> {
    pub(crate) fn new(headers: &'h [Header<'a>]) -> Self {
        let mut masks = [0_u128; Name::COUNT];
        for (index, header) in headers.iter().enumerate() {
            masks[Name::classify(header.name) as usize] |= 1 << index;
        }
        Self { headers, masks }
    }

    /// The bitmask of the headers with this name.
    pub(crate) fn mask(&self, name: Name) -> u128 {
        self.masks[name as usize]
    }

    /// The values of the headers with this name, in the order received.
    pub(crate) fn values(&self, name: Name) -> impl Iterator<Item = &'a [u8]> {
        let mut mask = self.mask(name);
        std::iter::from_fn(move || {
            // For an empty mask, the index is out of range, which ends the iteration.
            let header = self.headers.get(mask.trailing_zeros() as usize)?;
            mask &= mask - 1;
            Some(header.value)
        })
    }

    /// The framing that the headers declare, if any (RFC 9112 §6.1 to §6.3).
    ///
    /// Anything that two parsers could frame differently is an error, even if one of them would be violating
    /// the RFC.
    pub(crate) fn framing(&self, version: Version) -> Result<Option<Framing>, Fault> {
        let lengths = self.mask(Name::ContentLength);
        let codings = self.mask(Name::TransferEncoding);
        if lengths | codings == 0 {
            return Ok(None);
        }
        let framing = match (lengths.count_ones(), codings.count_ones()) {
            (1, 0) => self.length().ok_or(Fault::ContentLength)?,
            (0, 1) if version == Version::Http11 && self.is_chunked() => Framing::Chunked,
            (_, 0) => return Err(Fault::ContentLength),
            (0, _) => return Err(Fault::TransferEncoding),
            _ => return Err(Fault::TwoFramings),
        };
        Ok(Some(framing))
    }

    fn length(&self) -> Option<Framing> {
        self.values(Name::ContentLength)
            .next()
            .and_then(|digits| parse_number(digits, 10))
            .map(Framing::Length)
    }

    fn is_chunked(&self) -> bool {
        self.values(Name::TransferEncoding).all(|coding| coding.eq_ignore_ascii_case(b"chunked"))
    }

    pub(crate) fn connection(&self) -> Result<Connection, Fault> {
        let mut connection = Connection::default();
        for (index, token) in self.values(Name::Connection).flat_map(list_items).enumerate() {
            if index == CONNECTION_OPTIONS_MAX {
                return Err(Fault::Connection);
            }
            if token.eq_ignore_ascii_case(b"close") {
                connection.close = true;
            } else if token.eq_ignore_ascii_case(b"keep-alive") {
                connection.keep_alive = true;
            } else if token.eq_ignore_ascii_case(b"upgrade") {
                connection.upgrade = true;
            } else {
                connection.hop_by_hop |= self.removable_mask(token);
            }
        }
        Ok(connection)
    }

    /// The bitmask of the headers that a `Connection` option removes. It cannot remove `Host`, framing
    /// headers or protected end-to-end headers.
    fn removable_mask(&self, name: &[u8]) -> u128 {
        if is_end_to_end(name) {
            return 0;
        }
        let headers = self.headers.iter().enumerate();
        let matching = headers.filter(|(_, header)| header.name.as_bytes().eq_ignore_ascii_case(name));
        matching.fold(0_u128, |mask, (index, _)| mask | (1 << index)) & self.mask(Name::Other)
    }

    /// The protocol in `Upgrade`. Returns `None` if the header is missing or repeated, or the protocol
    /// carries HTTP.
    ///
    /// A member that accepted `h2c` would receive requests that the proxy has not inspected.
    pub(crate) fn protocol(&self) -> Option<&'a str> {
        let mut values = self.values(Name::Upgrade);
        let value = values.next().filter(|value| !value.is_empty())?;
        let carries_http = |token: &[u8]| {
            let begins_with = |name: &str| {
                token.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
            };
            HTTP_CARRIER_PREFIXES.into_iter().any(begins_with)
        };
        if list_items(value).any(carries_http) || values.next().is_some() {
            None
        } else {
            std::str::from_utf8(value).ok()
        }
    }
}

/// Splits a comma-separated header value.
fn list_items(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

/// Parses a number that consists only of digits. It is limited to 63 bits, because larger values overflow in
/// some implementations.
pub(crate) fn parse_number(digits: &[u8], radix: u32) -> Option<u64> {
    let digits = std::str::from_utf8(digits).ok()?;
    let number = i64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with(['+', '-']))?;
    u64::try_from(number).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_digits_only() {
        assert_eq!(parse_number(b"0", 10), Some(0));
        assert_eq!(parse_number(b"0042", 10), Some(42));
        assert_eq!(parse_number(b"fF", 16), Some(255));
        assert_eq!(parse_number(b"9223372036854775807", 10), Some(i64::MAX.unsigned_abs()));
        for text in
            ["", "+1", "-1", "-0", " 1", "1 ", "1,1", "0x1", "1e3", "1_0", "9223372036854775808", "\u{661}"]
        {
            assert_eq!(parse_number(text.as_bytes(), 10), None, "{text}");
        }
    }

    #[test]
    fn connection_options_cannot_remove_protected_headers() {
        let names = ["Host", "X-Secret", "Connection", "Cookie", "x-secret", "Content-Encoding", "X-Real-IP"];
        let options: &[u8] = b"x-secret , host,,CLOSE,cookie,content-encoding,x-real-ip";
        let headers =
            names.map(|name| Header { name, value: if name == "Connection" { options } else { b"a" } });
        let connection = KnownHeader::new(&headers).connection().unwrap();
        assert_eq!(connection.hop_by_hop, 0b10010);
        assert!(!connection.persists(Version::Http11));
    }

    #[test]
    fn upgrades_that_carry_http_are_blocked() {
        let protocol = |value: &'static str| {
            let headers = [Header { name: "Upgrade", value: value.as_bytes() }];
            KnownHeader::new(&headers).protocol()
        };
        assert_eq!(protocol("websocket"), Some("websocket"));
        for value in ["", "h2c", "websocket, H2C", "HTTP/2.0", "TLS/1.2", "tls/1.0,websocket"] {
            assert_eq!(protocol(value), None, "{value:?}");
        }
    }

    #[test]
    fn connection_option_count_is_limited() {
        let value = "a,".repeat(CONNECTION_OPTIONS_MAX);
        let headers = [Header { name: "Connection", value: value.as_bytes() }];
        assert_eq!(KnownHeader::new(&headers).connection().unwrap_err(), Fault::Connection);
        let headers = [Header { name: "Connection", value: &value.as_bytes()[2..] }];
        assert!(KnownHeader::new(&headers).connection().is_ok());
    }
}
