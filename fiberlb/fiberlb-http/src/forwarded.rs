//! Forwarding headers that identify the client to members.

use std::net::IpAddr;

use httparse::{EMPTY_HEADER, Status};

use crate::{
    Fault, Slices,
    head::Head,
    name::{Name, is_like},
};

const FOR: &str = "X-Forwarded-For: ";

/// How a client speaks to FiberLB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// In the clear.
    Http,
    /// Over TLS.
    Https,
}

/// The headers that FiberLB adds to every request of one connection, written when it begins.
///
/// Where a client sends headers of the same names, they are left out. Only the addresses of `X-Forwarded-For` stay, in
/// front of the client's own; the last one is always what FiberLB has seen.
#[derive(Clone, Debug)]
pub struct Forwarded {
    /// Their lines, of which the first is [`FOR`] unless that is passed, and the empty line that ends a head.
    lines: String,
    /// Names beyond those that every request has.
    names: Vec<String>,
    /// Those of every request that are the client's to say here.
    passed: Vec<&'static str>,
}

impl Forwarded {
    /// `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Forwarded-Port`; the port is that to which the client has connected.
    pub fn new(client: IpAddr, scheme: Scheme, port: u16) -> Self {
        // A socket for both kinds of addresses tells those of IPv4 as `::ffff:192.0.2.1`.
        let client = client.to_canonical();
        let scheme = match scheme {
            Scheme::Http => "http",
            Scheme::Https => "https",
        };
        let lines =
            format!("{FOR}{client}\r\nX-Forwarded-Proto: {scheme}\r\nX-Forwarded-Port: {port}\r\n\r\n");
        Self { lines, names: Vec::new(), passed: Vec::new() }
    }

    /// Adds another header.
    ///
    /// # Errors
    /// If it is none, or one that is not for the caller to say, such as `Host`.
    pub fn with(mut self, name: &str, value: &str) -> Result<Self, Fault> {
        let line = format!("{name}: {value}\r\n\r\n");
        let mut room = [EMPTY_HEADER];
        let parsed = httparse::parse_headers(line.as_bytes(), &mut room).map_err(Fault::of)?;
        let is_one =
            matches!(parsed, Status::Complete((end, [header])) if end == line.len() && header.name == name);
        if !is_one {
            return Err(Fault::HeaderValue);
        }
        if Name::of(name) != Name::Other {
            return Err(Fault::HeaderName);
        }
        self.lines.truncate(self.lines.len() - 2);
        self.lines.push_str(&line);
        self.names.push(name.to_owned());
        Ok(self)
    }

    /// Leaves one of the three to the client: what it sends is passed on as it is.
    ///
    /// That is for clients that are proxies themselves, and know better.
    #[must_use]
    pub fn passing(mut self, name: &'static str) -> Self {
        let is_other =
            |line: &&str| !line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
        self.lines = self.lines.split_inclusive("\r\n").filter(is_other).collect();
        self.passed.push(name);
        self
    }

    /// Leaves out what the client sends by a name, and says nothing in its place.
    #[must_use]
    pub fn hiding(mut self, name: &str) -> Self {
        self.names.push(name.to_owned());
        self
    }

    /// The headers of a head that are [the client's to say](Self::passing).
    pub(crate) fn passed(&self, head: Head<'_>) -> u128 {
        named(head, &self.passed, str::eq_ignore_ascii_case)
    }

    /// The headers of a head that have one of the [other](Self::with) or [hidden](Self::hiding) names, or would be taken for it.
    pub(crate) fn replaced(&self, head: Head<'_>) -> u128 {
        named(head, &self.names, is_like)
    }

    /// Ends a head. `earlier` are the values of `X-Forwarded-For` that it had.
    pub(crate) fn finish<'a>(&'a self, earlier: impl Iterator<Item = &'a [u8]>, pieces: &mut Slices<'a>) {
        if !self.lines.starts_with(FOR) {
            pieces.push(self.lines.as_bytes());
            return;
        }
        let (name, address) = self.lines.as_bytes().split_at(FOR.len());
        let mut has_earlier = false;
        for addresses in earlier.filter(|addresses| !addresses.is_empty()) {
            if !has_earlier {
                pieces.push(name);
            }
            pieces.push(addresses);
            pieces.push(b", ");
            has_earlier = true;
        }
        pieces.push(if has_earlier { address } else { self.lines.as_bytes() });
    }
}

/// The headers of a head that have one of these names.
fn named(head: Head<'_>, names: &[impl AsRef<str>], is_one: fn(&str, &str) -> bool) -> u128 {
    if names.is_empty() {
        return 0;
    }
    let headers = head.headers().enumerate();
    let meant = headers.filter(|(_, (name, _))| names.iter().any(|other| is_one(name, other.as_ref())));
    meant.fold(0_u128, |set, (index, _)| set | (1 << index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwarded(client: &str) -> Forwarded {
        Forwarded::new(client.parse().unwrap(), Scheme::Https, 443)
    }

    #[test]
    fn an_address_has_one_form_whatever_socket_it_comes_from() {
        assert!(forwarded("::ffff:192.0.2.1").lines.starts_with("X-Forwarded-For: 192.0.2.1\r\n"));
        assert!(forwarded("2001:DB8::1").lines.starts_with("X-Forwarded-For: 2001:db8::1\r\n"));
    }

    #[test]
    fn only_one_whole_header_can_be_added() {
        let lines = forwarded("::1").with("X-Zone", "a b").unwrap().with("X-Empty", "").unwrap().lines;
        assert!(
            lines.ends_with("\r\nX-Forwarded-Port: 443\r\nX-Zone: a b\r\nX-Empty: \r\n\r\n"),
            "{lines:?}"
        );
        let others = [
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
        for (name, value) in others {
            assert!(forwarded("::1").with(name, value).is_err(), "{name:?} {value:?}");
        }
    }
}
