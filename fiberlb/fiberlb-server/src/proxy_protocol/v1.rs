//! Version 1: one line of text, such as `PROXY TCP4 192.0.2.7 198.51.100.1 50000 443`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{AddressPair, Header, ProxyHeaderError};

const PREFIX: &[u8] = b"PROXY ";
/// Includes the CRLF.
const BYTES_MAX: usize = 107;

pub(super) fn read(input: &[u8]) -> Result<Option<Header>, ProxyHeaderError> {
    let prefix_len = input.len().min(PREFIX.len());
    if input[..prefix_len] != PREFIX[..prefix_len] {
        return Err(ProxyHeaderError::NoHeader);
    }
    let line = &input[..input.len().min(BYTES_MAX)];
    let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
        return if line.len() == BYTES_MAX { Err(ProxyHeaderError::TooLong) } else { Ok(None) };
    };
    let text = line[..end].strip_suffix(b"\r").and_then(|line| str::from_utf8(line).ok());
    let text = text.filter(|text| !text.contains('\r')).ok_or(ProxyHeaderError::Addresses)?;
    let addresses = match text.get(PREFIX.len()..).unwrap_or_default() {
        // The rest of the line must be ignored.
        unknown if unknown == "UNKNOWN" || unknown.starts_with("UNKNOWN ") => None,
        fields => Some(parse_addresses(fields)?),
    };
    Ok(Some(Header { length: end + 1, addresses }))
}

fn parse_addresses(text: &str) -> Result<AddressPair, ProxyHeaderError> {
    let mut fields = text.split(' ');
    let parse_ip: fn(&str) -> Option<IpAddr> = match fields.next() {
        Some("TCP4") => |field| field.parse::<Ipv4Addr>().ok().map(IpAddr::from),
        Some("TCP6") => |field| field.parse::<Ipv6Addr>().ok().map(IpAddr::from),
        _ => return Err(ProxyHeaderError::Family),
    };
    let mut next_address = || fields.next().and_then(parse_ip).ok_or(ProxyHeaderError::Addresses);
    let client = next_address()?;
    let server = next_address()?;
    let mut next_port = || fields.next().and_then(parse_port).ok_or(ProxyHeaderError::Addresses);
    let client_port = next_port()?;
    let server_port = next_port()?;
    match fields.next() {
        None => Ok(AddressPair {
            client: SocketAddr::new(client, client_port),
            server: SocketAddr::new(server, server_port),
        }),
        Some(_) => Err(ProxyHeaderError::Addresses),
    }
}

/// Parses a decimal port without a sign or leading zeros.
fn parse_port(field: &str) -> Option<u16> {
    let is_canonical =
        field.bytes().all(|byte| byte.is_ascii_digit()) && (field == "0" || !field.starts_with('0'));
    field.parse().ok().filter(|_| is_canonical)
}

pub(super) fn header(addresses: AddressPair) -> String {
    let (client, server) = addresses.ips_in_same_family();
    let family = if client.is_ipv4() { "TCP4" } else { "TCP6" };
    format!("PROXY {family} {client} {server} {} {}\r\n", addresses.client.port(), addresses.server.port())
}
