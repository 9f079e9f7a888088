//! Version 2: a fixed 16-byte prefix, the addresses, and TLVs. Only the checksum TLV is interpreted.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{AddressPair, BYTES_MAX, Header, ProxyHeaderError};

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// The signature, the command, the family, and the length of the rest.
const FIXED_BYTES: usize = 16;

/// The version and command byte: `LOCAL` for a proxy's own connection, `PROXY` for a client's.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;

/// The address family and protocol byte. Only stream protocols are supported.
const UNSPECIFIED: u8 = 0x00;
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;
const UNIX_STREAM: u8 = 0x31;
/// The size of two Unix socket paths.
const UNIX_BYTES: usize = 216;

/// The type of the TLV that holds a CRC-32C of the whole header.
const CHECKSUM: u8 = 0x03;

pub(super) fn read(input: &[u8]) -> Result<Option<Header>, ProxyHeaderError> {
    let prefix_len = input.len().min(SIGNATURE.len());
    if input[..prefix_len] != SIGNATURE[..prefix_len] {
        return Err(ProxyHeaderError::NoHeader);
    }
    let Some(&[command, family, high, low]) = input.get(SIGNATURE.len()..FIXED_BYTES) else {
        return Ok(None);
    };
    if !matches!(command, LOCAL | PROXY) {
        return Err(ProxyHeaderError::Command);
    }
    let length = FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if length > BYTES_MAX {
        return Err(ProxyHeaderError::TooLong);
    }
    let Some(header) = input.get(..length) else { return Ok(None) };
    let (pair, tlvs_offset) = match (command, family) {
        // The rest of the header must be ignored.
        (LOCAL, _) => (None, length),
        (_, UNSPECIFIED) => (None, length),
        (_, TCP4) => parse_addresses::<4>(header)?,
        (_, TCP6) => parse_addresses::<16>(header)?,
        (_, UNIX_STREAM) if length >= FIXED_BYTES + UNIX_BYTES => (None, FIXED_BYTES + UNIX_BYTES),
        (_, UNIX_STREAM) => return Err(ProxyHeaderError::Addresses),
        _ => return Err(ProxyHeaderError::Family),
    };
    validate_tlvs(header, tlvs_offset)?;
    Ok(Some(Header { length, addresses: pair }))
}

/// Parses two addresses of `N` bytes each and their ports. Also returns the offset after them.
fn parse_addresses<const N: usize>(header: &[u8]) -> Result<(Option<AddressPair>, usize), ProxyHeaderError>
where
    IpAddr: From<[u8; N]>,
{
    let end = FIXED_BYTES + 2 * N + 4;
    let addresses = header.get(FIXED_BYTES..end).ok_or(ProxyHeaderError::Addresses)?;
    let address = |offset: usize| {
        let bytes = addresses.get(offset..offset + N).and_then(|bytes| <[u8; N]>::try_from(bytes).ok());
        bytes.map(IpAddr::from).ok_or(ProxyHeaderError::Addresses)
    };
    let port = |offset: usize| u16::from_be_bytes([addresses[offset], addresses[offset + 1]]);
    let pair = AddressPair {
        client: SocketAddr::new(address(0)?, port(2 * N)),
        server: SocketAddr::new(address(N)?, port(2 * N + 2)),
    };
    Ok((Some(pair), end))
}

/// Validates the TLVs, which must exactly fill the rest of the header. Each has a type, a two-byte length and
/// a value.
fn validate_tlvs(header: &[u8], start: usize) -> Result<(), ProxyHeaderError> {
    let mut offset = start;
    while offset < header.len() {
        let Some(&[kind, high, low]) = header.get(offset..offset + 3) else {
            return Err(ProxyHeaderError::Tlvs);
        };
        let value_offset = offset + 3;
        let length = usize::from(u16::from_be_bytes([high, low]));
        let data = header.get(value_offset..value_offset + length).ok_or(ProxyHeaderError::Tlvs)?;
        if kind == CHECKSUM {
            let data: [u8; 4] = data.try_into().map_err(|_other_length| ProxyHeaderError::Tlvs)?;
            if crc32c(header, value_offset) != u32::from_be_bytes(data) {
                return Err(ProxyHeaderError::Checksum);
            }
        }
        offset = value_offset + length;
    }
    Ok(())
}

/// Computes a header's CRC-32C with the four bytes at `checksum_offset` zeroed. A bitwise loop is fast
/// enough, because headers are short and rarely have a checksum.
pub(super) fn crc32c(header: &[u8], checksum_offset: usize) -> u32 {
    let bytes = header.iter().enumerate();
    let bytes =
        bytes.map(|(at, byte)| if (checksum_offset..checksum_offset + 4).contains(&at) { 0 } else { *byte });
    let crc = bytes.fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 & 0_u32.wrapping_sub(crc & 1)))
    });
    !crc
}

pub(super) fn header(pair: Option<AddressPair>) -> Vec<u8> {
    let (command, family, addresses) = match pair.map(|pair| (pair.ips_in_same_family(), pair)) {
        None => (LOCAL, UNSPECIFIED, Vec::new()),
        Some(((IpAddr::V4(client), server), pair)) => {
            let server = if let IpAddr::V4(server) = server { server } else { Ipv4Addr::UNSPECIFIED };
            (PROXY, TCP4, [&client.octets()[..], &server.octets(), &ports(pair)].concat())
        }
        Some(((IpAddr::V6(client), server), pair)) => {
            let server = if let IpAddr::V6(server) = server { server } else { Ipv6Addr::UNSPECIFIED };
            (PROXY, TCP6, [&client.octets()[..], &server.octets(), &ports(pair)].concat())
        }
    };
    let length = u16::try_from(addresses.len()).unwrap_or(u16::MAX).to_be_bytes();
    [&SIGNATURE[..], &[command, family], &length, &addresses].concat()
}

fn ports(pair: AddressPair) -> [u8; 4] {
    let client = pair.client.port().to_be_bytes();
    let server = pair.server.port().to_be_bytes();
    [client[0], client[1], server[0], server[1]]
}
