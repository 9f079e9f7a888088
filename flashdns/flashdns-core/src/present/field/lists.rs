//! List-valued RDATA fields: type bitmaps (RFC 4034 §4.1.2), port bitmaps (RFC 1035 §3.4.2) and address
//! prefixes (RFC 3123).

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{
    Reason, TokenReader, parse_address, parse_next, parse_number, push_display as append_addresses, take,
    take_slice,
};
use crate::present::{type_name, types};

pub(super) fn read_types(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let mut windows: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
    while tokens.peek().is_some() {
        let [window, low] = parse_next(tokens, "a type", types::number)?.to_be_bytes();
        set_bit(windows.entry(window).or_default(), u16::from(low));
    }
    for (window, bits) in windows {
        data.extend([window, u8::try_from(bits.len()).unwrap_or(32)]);
        data.extend(bits);
    }
    Ok(())
}

/// Sets a bit, growing the bitmap as needed. Bit 0 is the most significant bit of the first octet.
fn set_bit(bits: &mut Vec<u8>, bit: u16) {
    let index = usize::from(bit / 8);
    if bits.len() <= index {
        bits.resize(index + 1, 0);
    }
    bits[index] |= 0x80 >> (bit % 8);
}

fn set_bit_indices(bits: &[u8]) -> impl Iterator<Item = u16> {
    let is_set =
        |bit: &u16| bits.get(usize::from(bit / 8)).is_some_and(|octet| octet & 0x80 >> (bit % 8) != 0);
    (0..=u16::MAX).take(bits.len() * 8).filter(is_set)
}

pub(super) fn format_types(mut data: &[u8], text: &mut String) -> Option<()> {
    while !data.is_empty() {
        let [window, length] = take(&mut data)?;
        let bits = take_slice(&mut data, usize::from(length)).filter(|bits| bits.len() <= 32)?;
        for low in set_bit_indices(bits) {
            if !text.ends_with([' ']) && !text.is_empty() {
                text.push(' ');
            }
            text.push_str(&type_name(u16::from(window) << 8 | low));
        }
    }
    Some(())
}

/// Well-known service names from the IANA registry that old zone files use in place of port numbers.
const SERVICES: [(&str, u16); 14] = [
    ("ftp-data", 20),
    ("ftp", 21),
    ("ssh", 22),
    ("telnet", 23),
    ("smtp", 25),
    ("time", 37),
    ("domain", 53),
    ("tftp", 69),
    ("finger", 79),
    ("http", 80),
    ("pop3", 110),
    ("nntp", 119),
    ("ntp", 123),
    ("https", 443),
];

pub(super) fn read_services(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let protocol = |text: &[u8]| super::parse_mnemonic(&[("tcp", 6), ("udp", 17)], text);
    data.push(parse_next(tokens, "a protocol, as in tcp", protocol)?);
    let mut bits = Vec::new();
    while tokens.peek().is_some() {
        let port = parse_next(tokens, "a port", |text| super::parse_mnemonic(&SERVICES, text))?;
        set_bit(&mut bits, port);
    }
    data.extend(bits);
    Ok(())
}

pub(super) fn format_services(mut data: &[u8], text: &mut String) -> Option<()> {
    let [protocol] = take(&mut data)?;
    append_addresses(text, protocol);
    set_bit_indices(data).for_each(|port| append_addresses(text, format_args!(" {port}")));
    (data.len() <= 8192).then_some(())
}

pub(super) fn read_prefixes(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    while tokens.peek().is_some() {
        data.extend(parse_next(tokens, "a prefix, as in 1:192.0.2.0/24 or !2:2001:db8::/32", parse_prefix)?);
    }
    Ok(())
}

fn parse_prefix(text: &[u8]) -> Option<Vec<u8>> {
    let (negated, text) = text.strip_prefix(b"!").map_or((0, text), |text| (0x80, text));
    let (family, text) = text.split_at_checked(2)?;
    let slash = text.iter().position(|&octet| octet == b'/')?;
    let address_text = &text[..slash];
    let length = &text[slash + 1..];
    let mut octets = match family {
        b"1:" => parse_address::<Ipv4Addr>(address_text)?.octets().to_vec(),
        b"2:" => parse_address::<Ipv6Addr>(address_text)?.octets().to_vec(),
        _ => return None,
    };
    let length = parse_number::<u8>(length).filter(|length| usize::from(*length) <= octets.len() * 8)?;
    while octets.last() == Some(&0) {
        octets.pop();
    }
    let head = [0, family[0] - b'0', length, negated | u8::try_from(octets.len()).ok()?];
    Some([&head, &octets[..]].concat())
}

pub(super) fn format_prefixes(mut data: &[u8], text: &mut String) -> Option<()> {
    let mut first = true;
    while !data.is_empty() {
        let [high, family, length, size] = take(&mut data)?;
        let part = take_slice(&mut data, usize::from(size & 0x7f))?;
        let mut octets = [0; 16];
        octets.get_mut(..part.len())?.copy_from_slice(part);
        text.push_str(if first { "" } else { " " });
        text.push_str(if size & 0x80 != 0 { "!" } else { "" });
        first = false;
        match (high, family) {
            (0, 1) => append_addresses(
                text,
                format_args!("1:{}/{length}", Ipv4Addr::from(*octets.first_chunk::<4>()?)),
            ),
            (0, 2) => append_addresses(text, format_args!("2:{}/{length}", Ipv6Addr::from(octets))),
            _ => return None,
        }
    }
    Some(())
}
