//! The gateway and key fields of IPSECKEY (RFC 4025), HIP (RFC 8005) and AMTRELAY (RFC 8777) records.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{
    DIGITS, Reason, TokenReader, parse_address, parse_next, push_display as append_addresses,
    require_non_empty, take, take_slice,
};
use crate::{Name, name::wire_length, present::octets};

const NO_GATEWAY: &str = ".";

pub(super) fn read(
    tokens: &mut TokenReader<'_, '_>,
    has_key: bool,
    data: &mut Vec<u8>,
) -> Result<(), Reason> {
    let first: u8 = tokens.number()?;
    let second: u8 = tokens.number()?;
    let gateway_type = if has_key { first } else { second };
    if has_key {
        data.extend([first, second]);
    } else {
        // AMTRELAY packs the discovery-optional bit and the relay type into one octet.
        let discovery = [0, 0x80].get(usize::from(first)).ok_or("the second number must be 0 or 1")?;
        data.push(discovery | second);
    }
    match gateway_type {
        0 => parse_next(tokens, "'.', which means no gateway", |text| (text == b".").then_some(()))?,
        1 => data.extend(parse_next(tokens, "an IPv4 address", parse_address::<Ipv4Addr>)?.octets()),
        2 => data.extend(parse_next(tokens, "an IPv6 address", parse_address::<Ipv6Addr>)?.octets()),
        3 => data.extend(tokens.name()?.as_wire()),
        _ => return Err("the gateway type must be 0 to 3".into()),
    }
    if has_key && tokens.peek().is_some() {
        let key = octets::decode_base64(tokens.rest());
        data.extend(require_non_empty(key, tokens.naming, "Base 64")?);
    }
    Ok(())
}

pub(super) fn format(data: &mut &[u8], has_key: bool, text: &mut String) -> Option<()> {
    let [first] = take(data)?;
    let gateway_type = if has_key {
        let [algorithm] = take(data)?;
        append_addresses(text, format_args!("{first} {algorithm} "));
        first
    } else {
        append_addresses(text, format_args!("{} {} ", first >> 7, first & 0x7f));
        first & 0x7f
    };
    match gateway_type {
        0 => text.push_str(NO_GATEWAY),
        1 => append_addresses(text, Ipv4Addr::from(take(data)?)),
        2 => append_addresses(text, Ipv6Addr::from(take(data)?)),
        3 => append_addresses(text, take_name(data)?),
        _ => return None,
    }
    if has_key && !data.is_empty() {
        text.push(' ');
        octets::base64(std::mem::take(data), text);
    }
    Some(())
}

fn take_name(data: &mut &[u8]) -> Option<Name> {
    Name::from_wire(take_slice(data, wire_length(data)?)?).ok()
}

/// Reads the algorithm, the host identity tag in hexadecimal, the key in Base64, and the rendezvous servers.
pub(super) fn read_hip(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let algorithm: u8 = tokens.number()?;
    let tag = parse_next(tokens, "hexadecimal digits", |text| octets::decode_hex([text].into_iter()))?;
    let key = parse_next(tokens, "Base 64", |text| octets::decode_base64([text].into_iter()))?;
    data.extend([u8::try_from(tag.len()).map_err(|_long| "the tag is too long")?, algorithm]);
    data.extend(u16::try_from(key.len()).map_err(|_long| "the key is too long")?.to_be_bytes());
    data.extend([tag, key].concat());
    while tokens.peek().is_some() {
        data.extend(tokens.name()?.as_wire());
    }
    Ok(())
}

pub(super) fn format_hip(data: &mut &[u8], text: &mut String) -> Option<()> {
    let [tag_length, algorithm] = take(data)?;
    let key_length = usize::from(u16::from_be_bytes(take(data)?));
    let tag = take_slice(data, usize::from(tag_length))?;
    let key = take_slice(data, key_length)?;
    append_addresses(text, format_args!("{algorithm} "));
    octets::hex(tag, DIGITS, text);
    text.push(' ');
    octets::base64(key, text);
    while !data.is_empty() {
        append_addresses(text, format_args!(" {}", take_name(data)?));
    }
    Some(())
}
