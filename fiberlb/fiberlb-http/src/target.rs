//! Determines a request's host and path from its request line and `Host` header.

use std::{mem, net::Ipv6Addr};

use memchr::memchr;

use crate::Fault;

/// The host and path that are forwarded to the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    /// Path and query, or `*`.
    pub(crate) path: &'a str,
    /// The host name or address, with the port if one was given. Empty if the request has no host.
    pub(crate) host: &'a str,
    /// The request line has an absolute URL, which overrides `Host` (RFC 9112 §3.2.2).
    pub(crate) is_absolute_form: bool,
}

impl<'a> Target<'a> {
    /// Parses a request target together with the request's single `Host` value, if any.
    pub(crate) fn read(method: &str, target: &'a str, host: Option<&'a [u8]>) -> Result<Self, Fault> {
        let host = match host {
            Some(host) => std::str::from_utf8(host).ok().filter(|host| is_host(host)).ok_or(Fault::Host)?,
            None => "",
        };
        // Some parsers treat `#` as the end of the target.
        if !target.is_ascii() || memchr(b'#', target.as_bytes()).is_some() {
            return Err(Fault::Target);
        }
        if target.starts_with('/') || (target == "*" && method == "OPTIONS") {
            return Ok(Self { path: target, host, is_absolute_form: false });
        }
        let (host, path) = parse_absolute_url(method, target).ok_or(Fault::Target)?;
        Ok(Self { path, host, is_absolute_form: true })
    }
}

/// Splits an absolute URL into host and path.
fn parse_absolute_url<'a>(method: &str, target: &'a str) -> Option<(&'a str, &'a str)> {
    let (scheme, rest) = target.split_once("://")?;
    let is_http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let path = match path {
        "" if method == "OPTIONS" => "*",
        "" => "/",
        _ if path.starts_with('/') => path,
        _ => return None,
    };
    (is_http && is_host(host)).then_some((host, path))
}

/// Whether `text` is a conventional host name or an IP address, with an optional port.
///
/// An empty host is legal but is rejected, because nginx rejects it while other servers accept it.
fn is_host(text: &str) -> bool {
    let (is_valid_host, port) = match text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        Some((address, port)) => (address.parse::<Ipv6Addr>().is_ok(), port),
        None => {
            let (name, port) = text.split_at(memchr(b':', text.as_bytes()).unwrap_or(text.len()));
            (is_name(name), port)
        }
    };
    is_valid_host && (port.is_empty() || port.strip_prefix(':').is_some_and(is_port))
}

/// Whether `text` consists of non-empty labels of letters, digits, `-` and `_`, separated or ended by dots.
fn is_name(text: &str) -> bool {
    let mut last = b'.';
    let is_allowed = |byte: u8| {
        let previous = mem::replace(&mut last, byte);
        byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || (byte == b'.' && previous != b'.')
    };
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Whether `text` is a port number, or empty for the scheme's default port.
fn is_port(text: &str) -> bool {
    text.is_empty() || (text.parse::<u16>().is_ok() && !text.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_and_addresses() {
        let hosts = ["a", "A-b.example.", "my_app:8080", "a:", "10.0.0.1:80", "[::1]", "[2001:db8::1]:65535"];
        for host in hosts {
            assert!(is_host(host), "{host:?}");
        }
        let invalid = [
            "",
            ".",
            ".a",
            "a..b",
            ":80",
            "a b",
            "a,b",
            "a/b",
            "a?b",
            "a@b",
            "a:b",
            "a:1:2",
            "a:+80",
            "a:65536",
            "::1",
            "[::1",
            "[::1]80",
            "[::1%25eth0]",
            "[a]",
            "ü",
            "a\\b",
            "%61",
            "a;b",
            "a\"",
        ];
        for host in invalid {
            assert!(!is_host(host), "{host:?}");
        }
    }

    #[test]
    fn absolute_url_overrides_host_header() {
        let target = Target::read("GET", "http://a.example:81/b?c", Some(b"b.example")).unwrap();
        assert_eq!(target, Target { path: "/b?c", host: "a.example:81", is_absolute_form: true });
        assert_eq!(Target::read("GET", "HTTPS://a", Some(b"b")).unwrap().path, "/");
        assert_eq!(Target::read("OPTIONS", "http://a", None).unwrap().path, "*");
    }

    #[test]
    fn invalid_targets_are_rejected() {
        let targets = [
            ("GET", "*"),
            ("GET", "a"),
            ("GET", "a.example:80"),
            ("GET", "/a#b"),
            ("GET", "/ü"),
            ("GET", "ftp://a/"),
            ("GET", "http:/a"),
            ("GET", "http:///a"),
            ("GET", "http://:80/a"),
            ("GET", "http://b@a/"),
            ("GET", "http://a?b"),
            ("OPTIONS", "**"),
        ];
        for (method, target) in targets {
            assert_eq!(Target::read(method, target, Some(b"a")), Err(Fault::Target), "{method} {target}");
        }
    }
}
