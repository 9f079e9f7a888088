//! Parses a URL as users type it.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use rustls::pki_types::DnsName;

use crate::{
    handling::host_name,
    plan::{HTTP_PORT, HTTPS_PORT},
    spec::{InvalidField, quoted},
};

const BYTES_MAX: usize = 2_048;
/// The characters that browsers escape in both paths and queries.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Https,
    Tcp,
}

impl Scheme {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Tcp => "tcp",
        }
    }
}

/// A URL whose parts can be written into a request without further escaping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Url {
    pub(super) scheme: Option<Scheme>,
    /// An address without brackets, or a lower-case ASCII name without a final dot.
    pub(super) host: String,
    pub(super) port: Option<u16>,
    /// The path and query.
    pub(super) target: String,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, InvalidField> {
        if text.len() > BYTES_MAX {
            return Err(InvalidField::new("url", format!("{} bytes", text.len()), "at most 2,048 bytes"));
        }
        let text = text.trim().split('#').next().unwrap_or_default();
        let parts = text.split_once("://").filter(|(scheme, _)| !scheme.contains(['/', '?']));
        let rest = parts.map_or(text, |(_, rest)| rest);
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(InvalidField::new("url", "a user name or password", "a URL without them"));
        }
        let scheme = parts.map(|(scheme, _)| parse_scheme(scheme)).transpose()?;
        let host = if authority.parse::<Ipv6Addr>().is_ok() { authority } else { host_name(authority) };
        let port = authority[host.len()..].strip_prefix(':').map(parse_port).transpose()?;
        if scheme == Some(Scheme::Tcp) && port.is_none() {
            return Err(InvalidField::new(
                "url",
                "tcp without a port",
                "a URL such as tcp://db.example:5432",
            ));
        }
        let invalid_host =
            || InvalidField::new("url", quoted(host), "a URL with a host name or an IP address");
        let slash = if target.starts_with('/') { "" } else { "/" };
        let target = format!("{slash}{}", utf8_percent_encode(target, ESCAPED));
        Ok(Self { scheme, host: parse_host(host).ok_or_else(invalid_host)?, port, target })
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    pub(super) fn port(&self) -> u16 {
        let default = if self.scheme == Some(Scheme::Http) { HTTP_PORT } else { HTTPS_PORT };
        self.port.unwrap_or(default)
    }

    /// The value of the `Host` header.
    pub(super) fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        match (self.scheme, self.port) {
            (_, None) | (Some(Scheme::Http), Some(HTTP_PORT)) | (Some(Scheme::Https), Some(HTTPS_PORT)) => {
                host
            }
            (_, Some(port)) => format!("{host}:{port}"),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(scheme) = self.scheme {
            write!(f, "{}://", scheme.name())?;
        }
        let target = if self.scheme == Some(Scheme::Tcp) { "" } else { &self.target };
        write!(f, "{}{target}", self.authority())
    }
}

fn parse_scheme(text: &str) -> Result<Scheme, InvalidField> {
    let mut schemes = [Scheme::Http, Scheme::Https, Scheme::Tcp].into_iter();
    let scheme = schemes.find(|scheme| scheme.name().eq_ignore_ascii_case(text));
    scheme.ok_or_else(|| InvalidField::new("url", quoted(text), "the schemes http, https and tcp"))
}

fn parse_port(text: &str) -> Result<u16, InvalidField> {
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| InvalidField::new("url", quoted(text), "a port from 1 to 65535"))
}

fn parse_host(text: &str) -> Option<String> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let literal = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = literal.parse::<IpAddr>() {
        return Some(address.to_canonical().to_string());
    }
    let name = idna::domain_to_ascii(text).ok()?;
    let is_valid = DnsName::try_from(name.as_str()).is_ok() && !name.ends_with('.');
    is_valid.then_some(name)
}
