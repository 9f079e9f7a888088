//! The headers that mean something to a hop, and what they say: where the data ends, and what becomes of the connection.

use httparse::Header;

use crate::{
    Fault, Framing, Version,
    name::{Name, is_for_all},
};

/// Words in all `Connection` headers of a message. Each may name a header, for which all headers are looked at.
const WORDS_MAX: usize = 32;

/// How protocols begin that carry HTTP: HTTP/2, any by its name, and TLS (RFC 2817).
const CARRIERS: [&str; 3] = ["h2", "http", "tls"];

/// The headers of a message, by what they are.
pub(crate) struct KnownHeader<'h, 'a> {
    headers: &'h [Header<'a>],
    /// For each [`Name`] the set of the headers that have it.
    sets: [u128; Name::COUNT],
}

/// What a message says about its connection.
#[derive(Debug, Default)]
pub(crate) struct Connection {
    close: bool,
    keep_alive: bool,
    /// The message wants to leave HTTP, or agrees to.
    pub(crate) upgrade: bool,
    /// Headers that are for this hop alone, because it says so.
    pub(crate) named: u128,
}

impl Connection {
    /// Whether more messages may follow (RFC 9112 §9.3).
    pub(crate) fn persists(&self, version: Version) -> bool {
        !self.close && (self.keep_alive || version == Version::Http11)
    }
}

impl<'h, 'a> KnownHeader<'h, 'a> {
    pub(crate) fn new(headers: &'h [Header<'a>]) -> Self {
        let mut sets = [0_u128; Name::COUNT];
        for (index, header) in headers.iter().enumerate() {
            sets[Name::of(header.name) as usize] |= 1 << index;
        }
        Self { headers, sets }
    }

    /// The headers that have a name.
    pub(crate) fn set(&self, name: Name) -> u128 {
        self.sets[name as usize]
    }

    /// Their values, in the order of their arrival.
    pub(crate) fn values(&self, name: Name) -> impl Iterator<Item = &'a [u8]> {
        let mut set = self.set(name);
        std::iter::from_fn(move || {
            // Of an empty set this is beyond the last header.
            let header = self.headers.get(set.trailing_zeros() as usize)?;
            set &= set - 1;
            Some(header.value)
        })
    }

    /// Where the data ends, if a header says so (RFC 9112 §6.1 to §6.3).
    ///
    /// Whatever two readers could take for two different ends is a fault, even where one of them would be wrong.
    pub(crate) fn framing(&self, version: Version) -> Result<Option<Framing>, Fault> {
        let (lengths, codings) = (self.set(Name::ContentLength), self.set(Name::TransferEncoding));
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
        self.values(Name::ContentLength).next().and_then(|digits| number(digits, 10)).map(Framing::Length)
    }

    fn is_chunked(&self) -> bool {
        self.values(Name::TransferEncoding).all(|coding| coding.eq_ignore_ascii_case(b"chunked"))
    }

    pub(crate) fn connection(&self) -> Result<Connection, Fault> {
        let mut connection = Connection::default();
        for (index, word) in self.values(Name::Connection).flat_map(words).enumerate() {
            if index == WORDS_MAX {
                return Err(Fault::Connection);
            }
            if word.eq_ignore_ascii_case(b"close") {
                connection.close = true;
            } else if word.eq_ignore_ascii_case(b"keep-alive") {
                connection.keep_alive = true;
            } else if word.eq_ignore_ascii_case(b"upgrade") {
                connection.upgrade = true;
            } else {
                connection.named |= self.others_named(word);
            }
        }
        Ok(connection)
    }

    /// What `Connection` can name: nobody gets rid of `Host` or of a length in this way.
    fn others_named(&self, name: &[u8]) -> u128 {
        if is_for_all(name) {
            return 0;
        }
        let headers = self.headers.iter().enumerate();
        let named = headers.filter(|(_, header)| header.name.as_bytes().eq_ignore_ascii_case(name));
        named.fold(0_u128, |set, (index, _)| set | (1 << index)) & self.set(Name::Other)
    }

    /// The protocol to which the connection is to change; `None` if it carries HTTP again.
    ///
    /// A member that took `h2c` would get requests that nobody here has read.
    pub(crate) fn protocol(&self) -> Option<&'a str> {
        let mut values = self.values(Name::Upgrade);
        let value = values.next().filter(|value| !value.is_empty())?;
        let carries_http = |word: &[u8]| {
            let begins_with = |name: &str| {
                word.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
            };
            CARRIERS.into_iter().any(begins_with)
        };
        if words(value).any(carries_http) || values.next().is_some() {
            None
        } else {
            std::str::from_utf8(value).ok()
        }
    }
}

/// The parts of a value that is a list.
fn words(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

/// A number in digits alone. Some programs count in 63 bits, so more would mean something else to them.
pub(crate) fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let digits = std::str::from_utf8(digits).ok()?;
    let number = i64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with(['+', '-']))?;
    u64::try_from(number).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_digits_only() {
        assert_eq!(number(b"0", 10), Some(0));
        assert_eq!(number(b"0042", 10), Some(42));
        assert_eq!(number(b"fF", 16), Some(255));
        assert_eq!(number(b"9223372036854775807", 10), Some(i64::MAX.unsigned_abs()));
        for text in
            ["", "+1", "-1", "-0", " 1", "1 ", "1,1", "0x1", "1e3", "1_0", "9223372036854775808", "\u{661}"]
        {
            assert_eq!(number(text.as_bytes(), 10), None, "{text}");
        }
    }

    #[test]
    fn connection_names_what_is_for_this_hop_but_not_what_others_need() {
        let names = ["Host", "X-Secret", "Connection", "Cookie", "x-secret", "Content-Encoding", "X-Real-IP"];
        let named: &[u8] = b"x-secret , host,,CLOSE,cookie,content-encoding,x-real-ip";
        let headers =
            names.map(|name| Header { name, value: if name == "Connection" { named } else { b"a" } });
        let connection = KnownHeader::new(&headers).connection().unwrap();
        assert_eq!(connection.named, 0b10010);
        assert!(!connection.persists(Version::Http11));
    }

    #[test]
    fn nobody_changes_to_a_protocol_that_carries_http() {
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
    fn headers_are_not_looked_through_without_end() {
        let value = "a,".repeat(WORDS_MAX);
        let headers = [Header { name: "Connection", value: value.as_bytes() }];
        assert_eq!(KnownHeader::new(&headers).connection().unwrap_err(), Fault::Connection);
        let headers = [Header { name: "Connection", value: &value.as_bytes()[2..] }];
        assert!(KnownHeader::new(&headers).connection().is_ok());
    }
}
