//! Parses ports and addresses.

use std::{
    fmt::{self, Display},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use clap::ValueEnum as _;

use super::https::Protocol;
use crate::failure::Misuse;

/// Where clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Port {
    pub(super) number: u16,
    /// What is spoken there, if that is told.
    pub(super) protocol: Option<Protocol>,
}

impl Port {
    /// Whether clients send datagrams there.
    pub(super) fn is_udp(self) -> bool {
        self.protocol == Some(Protocol::Udp)
    }

    /// What a listener is called there, so that commands can name it.
    pub(super) fn listener(self, balancer: &str) -> String {
        format!("{balancer}-{}{}", self.number, if self.is_udp() { "-udp" } else { "" })
    }
}

/// TCP and UDP have ports of their own, which is told apart where a port is given twice.
impl Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, if self.is_udp() { "/udp" } else { "" })
    }
}

/// A port, with what is spoken there if it is told: `80`, `80/http`, `443/https`, `5432/tcp` or `53/udp`.
///
/// # Errors
/// When it is none, or something else is to be spoken.
pub(super) fn port(text: &str) -> Result<Port, String> {
    let (number, protocol) = match text.split_once('/') {
        None => (text, None),
        Some((number, word)) => match Protocol::from_str(word, true) {
            Ok(protocol) => (number, Some(protocol)),
            Err(_) => {
                let accepted = "expected PORT/http, PORT/https, PORT/tcp or PORT/udp";
                return Err(format!("{accepted}; {word:?} is not supported"));
            }
        },
    };
    if number.contains(':') {
        return Err("expected only a port, such as 80; set the address with `photon lb create --address IP`"
            .to_owned());
    }
    let number = number.parse().ok().filter(|number| *number > 0);
    let number =
        number.ok_or_else(|| "expected a port from 1 to 65535, such as 80 or 443/https".to_owned())?;
    Ok(Port { number, protocol })
}

/// Where a member is.
///
/// # Errors
/// When it is no IP address with a port.
pub(super) fn member(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().ok().filter(|address: &SocketAddr| address.port() > 0).ok_or_else(|| mistake(text))
}

pub(super) fn is_host_name(text: &str) -> bool {
    text.contains(char::is_alphabetic)
        && text.chars().all(|character| character.is_alphanumeric() || "-_.".contains(character))
}

/// What is wrong with the address of a member.
fn mistake(text: &str) -> &'static str {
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

/// Refuses what is given twice.
///
/// # Errors
/// [`Misuse`], with the first one.
pub(super) fn once<T: PartialEq + Display>(given: &[T]) -> Result<(), Misuse> {
    let twice = given.iter().enumerate().find(|(index, one)| given[..*index].contains(one));
    twice.map_or(Ok(()), |(_, one)| Err(Misuse(format!("{one} is given twice; nothing was changed"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_may_say_what_is_spoken_there() {
        for (text, number, protocol) in [
            ("80", 80, None),
            ("8080/http", 8080, Some(Protocol::Http)),
            ("443/HTTPS", 443, Some(Protocol::Https)),
            ("5432/tcp", 5432, Some(Protocol::Tcp)),
            ("53/udp", 53, Some(Protocol::Udp)),
        ] {
            assert_eq!(port(text), Ok(Port { number, protocol }));
        }
        for wrong in ["", "0", "70000", "80/", "80/sctp", "http", "/http", "*:80", "10.0.0.5:80"] {
            assert!(port(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn member_is_an_address_with_a_port() {
        assert!(member("10.0.0.5:8080").is_ok() && member("[FD00::5]:8080").is_ok());
        for (wrong, why) in [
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
            assert!(member(wrong).unwrap_err().contains(why), "{wrong}");
        }
    }

    #[test]
    fn nothing_is_given_twice() {
        assert!(once(&[80, 8080]).is_ok());
        let shown = |texts: [&str; 2]| texts.map(|text| port(text).unwrap().to_string());
        assert!(once(&shown(["53/udp", "53/tcp"])).is_ok() && once(&shown(["80", "80/http"])).is_err());
        assert_eq!(once(&[80, 8080, 80]).unwrap_err().to_string(), "80 is given twice; nothing was changed");
    }
}
