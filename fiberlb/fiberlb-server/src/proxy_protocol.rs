//! The PROXY protocol: a header in front of everything else, by which a proxy tells who its client is. Pure.
//!
//! The source is HAProxy's `doc/proxy-protocol.txt`, of both versions. Each header is read in one way only: what the text does not allow is
//! refused, and nobody is taken for a client of whom that is not certain. What stands behind a header belongs to the connection, and is never
//! looked at.

mod v1;
mod v2;

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// Longest header. Proxies need some hundred bytes at most.
pub(crate) const BYTES_MAX: usize = 4 << 10;

/// How members are told who the client is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProxyVersion {
    /// A line of text.
    V1,
    /// Binary.
    V2,
}

/// Both ends of a client's connection, as the client has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) client: SocketAddr,
    pub(crate) server: SocketAddr,
}

/// A header that has arrived whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) bytes: usize,
    /// `None`: the proxy speaks for itself, or does not know its client. Then the ends are those of its own connection.
    pub(crate) ends: Option<Ends>,
}

/// Why a header is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("the PROXY protocol header is missing")]
    NoHeader,
    #[error("the header is too long")]
    TooLong,
    #[error("unsupported address family")]
    Family,
    #[error("the addresses in the header are malformed")]
    Addresses,
    #[error("unsupported version or command")]
    Command,
    #[error("malformed TLVs")]
    Additions,
    #[error("the header's checksum is wrong")]
    Checksum,
}

impl Ends {
    /// The same, with addresses of one family: of IPv4 if both are.
    fn alike(self) -> (IpAddr, IpAddr) {
        match (self.client.ip().to_canonical(), self.server.ip().to_canonical()) {
            (IpAddr::V4(client), IpAddr::V6(server)) => (client.to_ipv6_mapped().into(), server.into()),
            (IpAddr::V6(client), IpAddr::V4(server)) => (client.into(), server.to_ipv6_mapped().into()),
            same => same,
        }
    }
}

/// Reads the header at the beginning of a connection. `None`: there is more to come, and all that has arrived belongs to the header.
pub(crate) fn read(arrived: &[u8]) -> Result<Option<Header>, Malformed> {
    match arrived.first() {
        None => Ok(None),
        Some(b'P') => v1::read(arrived),
        Some(_) => v2::read(arrived),
    }
}

/// The header for a member whom a client is passed on to.
pub(crate) fn header(version: ProxyVersion, ends: Ends) -> Vec<u8> {
    match version {
        ProxyVersion::V1 => v1::header(ends).into_bytes(),
        ProxyVersion::V2 => v2::header(Some(ends)),
    }
}

/// The header of a connection that is nobody else's, such as a check, between these ends.
///
/// Version 1 has a word for that as well, `UNKNOWN`, which some servers refuse.
pub(crate) fn own_header(version: ProxyVersion, ends: Ends) -> Vec<u8> {
    match version {
        ProxyVersion::V1 => v1::header(ends).into_bytes(),
        ProxyVersion::V2 => v2::header(None),
    }
}

#[cfg(test)]
mod tests;
