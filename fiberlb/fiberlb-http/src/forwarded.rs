//! Forwarding headers that identify the client to members.

use std::net::IpAddr;

use httparse::{EMPTY_HEADER, Status};

use crate::{
    Fault, Slices,
    head::Head,
    name::{Name, is_confusable},
};

const FORWARDED_FOR_PREFIX: &str = "X-Forwarded-For: ";

/// The scheme of the client's connection to FiberLB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// Plaintext HTTP.
    Http,
    /// HTTP over TLS.
    Https,
}

/// The headers that FiberLB adds to every request on a connection, serialized once when the connection opens.
///
/// Client headers with the same names are removed. Only the addresses in `X-Forwarded-For` are preserved, and
/// the peer address that FiberLB sees is always appended last.
#[derive(Clone, Debug)]
pub struct Forwarded {
    /// The header lines and the empty line that ends a head. The first line starts with
    /// [`FORWARDED_FOR_PREFIX`], unless that header is passed through.
    lines: String,
    /// The names of additional and hidden headers, which are removed from the client's request.
    names: Vec<String>,
    /// The standard forwarding headers that are passed through from the client.
    passthrough_names: Vec<&'static str>,
}

impl Forwarded {
    /// Sets `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Forwarded-Port`. `port` is the port that the client
    /// connected to.
    pub fn new(client: IpAddr, scheme: Scheme, port: u16) -> Self {
        // A dual-stack socket reports IPv4 addresses as `::ffff:192.0.2.1`.
        let client = client.to_canonical();
        let scheme = match scheme {
            Scheme::Http => "http",
            Scheme::Https => "https",
        };
        let lines = format!(
            "{FORWARDED_FOR_PREFIX}{client}\r\nX-Forwarded-Proto: {scheme}\r\nX-Forwarded-Port: {port}\r\n\r\n"
        );
        Self { lines, names: Vec::new(), passthrough_names: Vec::new() }
    }

    /// Adds another header.
    ///
    /// # Errors
    /// If the name or value is invalid, or the proxy itself interprets the header, as with `Host`.
    pub fn with(mut self, name: &str, value: &str) -> Result<Self, Fault> {
        let line = format!("{name}: {value}\r\n\r\n");
        let mut slots = [EMPTY_HEADER];
        let parsed = httparse::parse_headers(line.as_bytes(), &mut slots).map_err(Fault::from_httparse)?;
        let is_single_header =
            matches!(parsed, Status::Complete((end, [header])) if end == line.len() && header.name == name);
        if !is_single_header {
            return Err(Fault::HeaderValue);
        }
        if Name::classify(name) != Name::Other {
            return Err(Fault::HeaderName);
        }
        self.lines.truncate(self.lines.len() - 2);
        self.lines.push_str(&line);
        self.names.push(name.to_owned());
        Ok(self)
    }

    /// Forwards the client's value of one of the three `X-Forwarded-*` headers unchanged, instead of setting
    /// it.
    ///
    /// Use this when the client is itself a proxy that knows the original values.
    #[must_use]
    pub fn passing(mut self, name: &'static str) -> Self {
        let is_other =
            |line: &&str| !line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
        self.lines = self.lines.split_inclusive("\r\n").filter(is_other).collect();
        self.passthrough_names.push(name);
        self
    }

    /// Removes the client's headers of this name, without adding a replacement.
    #[must_use]
    pub fn hiding(mut self, name: &str) -> Self {
        self.names.push(name.to_owned());
        self
    }

    /// The bitmask of the headers in `head` that are [passed through](Self::passing).
    pub(crate) fn passthrough_mask(&self, head: Head<'_>) -> u128 {
        header_mask(head, &self.passthrough_names, str::eq_ignore_ascii_case)
    }

    /// The bitmask of the headers in `head` whose name is, or could be confused with, an [added](Self::with)
    /// or [hidden](Self::hiding) name.
    pub(crate) fn replaced_mask(&self, head: Head<'_>) -> u128 {
        header_mask(head, &self.names, is_confusable)
    }

    /// Appends the forwarding headers and the final empty line. `earlier` yields the request's own
    /// `X-Forwarded-For` values.
    pub(crate) fn finish<'a>(&'a self, earlier: impl Iterator<Item = &'a [u8]>, slices: &mut Slices<'a>) {
        if !self.lines.starts_with(FORWARDED_FOR_PREFIX) {
            slices.push(self.lines.as_bytes());
            return;
        }
        let (name, address) = self.lines.as_bytes().split_at(FORWARDED_FOR_PREFIX.len());
        let mut has_earlier = false;
        for addresses in earlier.filter(|addresses| !addresses.is_empty()) {
            if !has_earlier {
                slices.push(name);
            }
            slices.push(addresses);
            slices.push(b", ");
            has_earlier = true;
        }
        slices.push(if has_earlier { address } else { self.lines.as_bytes() });
    }
}

/// The bitmask of the headers in `head` that match one of `names`.
fn header_mask(head: Head<'_>, names: &[impl AsRef<str>], is_match: fn(&str, &str) -> bool) -> u128 {
    if names.is_empty() {
        return 0;
    }
    let headers = head.headers().enumerate();
    let matching = headers.filter(|(_, (name, _))| names.iter().any(|other| is_match(name, other.as_ref())));
    matching.fold(0_u128, |set, (index, _)| set | (1 << index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwarded(client: &str) -> Forwarded {
        Forwarded::new(client.parse().unwrap(), Scheme::Https, 443)
    }

    #[test]
    fn client_address_is_canonicalized() {
        assert!(forwarded("::ffff:192.0.2.1").lines.starts_with("X-Forwarded-For: 192.0.2.1\r\n"));
        assert!(forwarded("2001:DB8::1").lines.starts_with("X-Forwarded-For: 2001:db8::1\r\n"));
    }

    #[test]
    fn with_rejects_invalid_injected_and_reserved_headers() {
        let lines = forwarded("::1").with("X-Zone", "a b").unwrap().with("X-Empty", "").unwrap().lines;
        assert!(
            lines.ends_with("\r\nX-Forwarded-Port: 443\r\nX-Zone: a b\r\nX-Empty: \r\n\r\n"),
            "{lines:?}"
        );
        let invalid = [
            ("", "a"),
            ("a b", "c"),
            ("a:", "b"),
            ("a: b\r\nc", "d"),
            ("a", "b\r\nc: d"),
            ("a", "b\r\n\r\nc"),
            ("a", "b\n"),
            ("a", "\0"),
            ("Host", "a"),
            ("Content_Length", "5"),
        ];
        for (name, value) in invalid {
            assert!(forwarded("::1").with(name, value).is_err(), "{name:?} {value:?}");
        }
    }
}
