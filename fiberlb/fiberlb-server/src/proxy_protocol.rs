//! The PROXY protocol: a header at the start of a connection in which a proxy passes on its client's address.
//! Pure.
//!
//! Implements both versions of HAProxy's `doc/proxy-protocol.txt`. Parsing is strict: anything that the
//! specification does not allow is rejected, so a client address is never guessed. Data after the header is
//! not examined.

mod v1;
mod v2;

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The maximum header size. Real proxies send at most a few hundred bytes.
pub(crate) const BYTES_MAX: usize = 4 << 10;

/// The PROXY protocol version sent to members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProxyVersion {
    /// A line of text.
    V1,
    /// Binary.
    V2,
}

/// The source and destination addresses of the client's original connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AddressPair {
    pub(crate) client: SocketAddr,
    pub(crate) server: SocketAddr,
}

/// A parsed header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) length: usize,
    /// `None` if the proxy connects on its own behalf or does not know its client. The addresses of the
    /// proxy's connection then apply.
    pub(crate) addresses: Option<AddressPair>,
}

/// The reason why a header is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProxyHeaderError {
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
    Tlvs,
    #[error("the header's checksum is wrong")]
    Checksum,
}

impl AddressPair {
    /// Returns both IP addresses in one family: IPv4 if both are IPv4, and otherwise IPv6.
    fn ips_in_same_family(self) -> (IpAddr, IpAddr) {
        match (self.client.ip().to_canonical(), self.server.ip().to_canonical()) {
            (IpAddr::V4(client), IpAddr::V6(server)) => (client.to_ipv6_mapped().into(), server.into()),
            (IpAddr::V6(client), IpAddr::V4(server)) => (client.into(), server.to_ipv6_mapped().into()),
            same => same,
        }
    }
}

/// Parses the header at the start of a connection. Returns `None` if it is incomplete; all of `input` then
/// belongs to it.
pub(crate) fn read(input: &[u8]) -> Result<Option<Header>, ProxyHeaderError> {
    match input.first() {
        None => Ok(None),
        Some(b'P') => v1::read(input),
        Some(_) => v2::read(input),
    }
}

/// Encodes the header for a proxied client connection.
pub(crate) fn header(version: ProxyVersion, addresses: AddressPair) -> Vec<u8> {
    match version {
        ProxyVersion::V1 => v1::header(addresses).into_bytes(),
        ProxyVersion::V2 => v2::header(Some(addresses)),
    }
}

/// Encodes the header for a connection that has no client, such as a health check.
///
/// Version 1 uses the connection's own addresses, because some servers reject `UNKNOWN`.
pub(crate) fn local_header(version: ProxyVersion, addresses: AddressPair) -> Vec<u8> {
    match version {
        ProxyVersion::V1 => v1::header(addresses).into_bytes(),
        ProxyVersion::V2 => v2::header(None),
    }
}

#[cfg(test)]
mod tests;
