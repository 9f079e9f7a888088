//! Parses ports and addresses.

use std::{
    fmt::{self, Display},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use clap::ValueEnum as _;

use super::https::Protocol;
use crate::failure::Misuse;

/// A listener port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Port {
    pub(super) number: u16,
    /// The protocol, if one was specified.
    pub(super) protocol: Option<Protocol>,
}

impl Port {
    pub(super) fn is_udp(self) -> bool {
        self.protocol == Some(Protocol::Udp)
    }

    /// Returns the default name of a listener on this port, e.g. `web-80` or `dns-53-udp`.
    pub(super) fn listener_name(self, balancer: &str) -> String {
        format!("{balancer}-{}{}", self.number, if self.is_udp() { "-udp" } else { "" })
    }
}

/// Only UDP gets a suffix, so that the duplicate check distinguishes TCP and UDP ports with the same number.
impl Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, if self.is_udp() { "/udp" } else { "" })
    }
}

/// Parses a port with an optional protocol: `80`, `80/http`, `443/https`, `5432/tcp` or `53/udp`.
pub(crate) fn port(text: &str) -> Result<Port, String> {
    let (number, protocol) = match text.split_once('/') {
        None => (text, None),
        Some((number, suffix)) => match Protocol::from_str(suffix, true) {
            Ok(protocol) => (number, Some(protocol)),
            Err(_) => {
                let accepted = "expected PORT/http, PORT/https, PORT/tcp or PORT/udp";
                return Err(format!("{accepted}; {suffix:?} is not supported"));
            }
        },
    };
    if number.contains(':') {
        return Err(
            "expected only a port, such as 80; set the address with `photon lb create --address`".to_owned()
        );
    }
    let number = number.parse().ok().filter(|number| *number > 0);
    let number =
        number.ok_or_else(|| "expected a port from 1 to 65535, such as 80 or 443/https".to_owned())?;
    Ok(Port { number, protocol })
}

/// Parses a member's `IP:PORT`.
pub(super) fn member(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().ok().filter(|address: &SocketAddr| address.port() > 0).ok_or_else(|| address_error(text))
}

pub(super) fn is_host_name(text: &str) -> bool {
    text.contains(char::is_alphabetic)
        && text.chars().all(|character| character.is_alphanumeric() || "-_.".contains(character))
}

/// Returns the most specific error message for an invalid member address.
fn address_error(text: &str) -> &'static str {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);

    if text.parse::<Ipv4Addr>().is_ok() {
        "the port is missing; expected an IP address and a port, such as 10.0.0.5:8080"
    } else if text.parse::<Ipv6Addr>().is_ok() {
        "an IPv6 address needs brackets and a port, such as [fd00::5]:8080"
    } else if is_host_name(host) {
        "a host name is not supported here; expected an IP address and a port, such as 127.0.0.1:8080"
    } else {
        "expected an IP address and a port from 1 to 65535, such as 10.0.0.5:8080 or [fd00::5]:8080"
    }
}

/// Fails with a usage error that names the first duplicate value.
pub(crate) fn ensure_unique<T: PartialEq + Display>(values: &[T]) -> Result<(), Misuse> {
    let duplicate = values.iter().enumerate().find(|(index, value)| values[..*index].contains(value));
    duplicate.map_or(Ok(()), |(_, value)| Err(Misuse(format!("{value} is given twice; nothing was changed"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_accepts_optional_protocol() {
        for (text, number, protocol) in [
            ("80", 80, None),
            ("8080/http", 8080, Some(Protocol::Http)),
            ("443/HTTPS", 443, Some(Protocol::Https)),
            ("5432/tcp", 5432, Some(Protocol::Tcp)),
            ("53/udp", 53, Some(Protocol::Udp)),
        ] {
            assert_eq!(port(text), Ok(Port { number, protocol }));
        }
        for invalid in ["", "0", "70000", "80/", "80/sctp", "http", "/http", "*:80", "10.0.0.5:80"] {
            assert!(port(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn member_requires_ip_and_port() {
        assert!(member("10.0.0.5:8080").is_ok() && member("[FD00::5]:8080").is_ok());
        for (invalid, expected) in [
            ("10.0.0.5", "the port is missing"),
            ("fd00::5", "brackets"),
            ("fd00::5:8080", "brackets"),
            ("localhost:8080", "a host name is not supported here"),
            ("web1", "a host name is not supported here"),
            ("10.0.0.5:0", "from 1 to 65535"),
            ("10.0.0.5:70000", "from 1 to 65535"),
            ("http://10.0.0.5:8080", "expected an IP address"),
            ("", "expected an IP address"),
        ] {
            assert!(member(invalid).unwrap_err().contains(expected), "{invalid}");
        }
    }

    #[test]
    fn duplicates_are_rejected() {
        assert!(ensure_unique(&[80, 8080]).is_ok());
        let render = |texts: [&str; 2]| texts.map(|text| port(text).unwrap().to_string());
        assert!(
            ensure_unique(&render(["53/udp", "53/tcp"])).is_ok()
                && ensure_unique(&render(["80", "80/http"])).is_err()
        );
        assert_eq!(
            ensure_unique(&[80, 8080, 80]).unwrap_err().to_string(),
            "80 is given twice; nothing was changed"
        );
    }
}
