//! Gateways, which are nothing, an address or a name, and keys that go with them (RFC 4025, RFC 8005, RFC 8777).

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{DIGITS, Reason, Words, address, filled, parsed, show as put, take, take_slice};
use crate::{Name, name::wire_length, present::octets};

/// What a gateway is written as that is none.
const NOTHING: &str = ".";

pub(super) fn read(words: &mut Words<'_, '_>, key: bool, data: &mut Vec<u8>) -> Result<(), Reason> {
    let (first, second): (u8, u8) = (words.number()?, words.number()?);
    let kind = if key { first } else { second };
    if key {
        data.extend([first, second]);
    } else {
        // Whether a client may begin without asking, then the kind.
        let discovery = [0, 0x80].get(usize::from(first)).ok_or("the second number must be 0 or 1")?;
        data.push(discovery | second);
    }
    match kind {
        0 => parsed(words, "'.', which means no gateway", |text| (text == b".").then_some(()))?,
        1 => data.extend(parsed(words, "an IPv4 address", address::<Ipv4Addr>)?.octets()),
        2 => data.extend(parsed(words, "an IPv6 address", address::<Ipv6Addr>)?.octets()),
        3 => data.extend(words.name()?.as_wire()),
        _ => return Err("the gateway type must be 0 to 3".into()),
    }
    if key && words.peek().is_some() {
        let key = octets::unbase64(words.rest());
        data.extend(filled(key, words.naming, "Base 64")?);
    }
    Ok(())
}

pub(super) fn show(data: &mut &[u8], key: bool, text: &mut String) -> Option<()> {
    let [first] = take(data)?;
    let kind = if key {
        let [algorithm] = take(data)?;
        put(text, format_args!("{first} {algorithm} "));
        first
    } else {
        put(text, format_args!("{} {} ", first >> 7, first & 0x7f));
        first & 0x7f
    };
    match kind {
        0 => text.push_str(NOTHING),
        1 => put(text, Ipv4Addr::from(take(data)?)),
        2 => put(text, Ipv6Addr::from(take(data)?)),
        3 => put(text, name(data)?),
        _ => return None,
    }
    if key && !data.is_empty() {
        text.push(' ');
        octets::base64(std::mem::take(data), text);
    }
    Some(())
}

fn name(data: &mut &[u8]) -> Option<Name> {
    Name::from_wire(take_slice(data, wire_length(data)?)?).ok()
}

/// Algorithm, tag in hexadecimal, key in Base 64, and the names of servers that know the host's address.
pub(super) fn read_hip(words: &mut Words<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let algorithm: u8 = words.number()?;
    let tag = parsed(words, "hexadecimal digits", |text| octets::unhex([text].into_iter()))?;
    let key = parsed(words, "Base 64", |text| octets::unbase64([text].into_iter()))?;
    data.extend([u8::try_from(tag.len()).map_err(|_long| "the tag is too long")?, algorithm]);
    data.extend(u16::try_from(key.len()).map_err(|_long| "the key is too long")?.to_be_bytes());
    data.extend([tag, key].concat());
    while words.peek().is_some() {
        data.extend(words.name()?.as_wire());
    }
    Ok(())
}

pub(super) fn show_hip(data: &mut &[u8], text: &mut String) -> Option<()> {
    let [tag_length, algorithm] = take(data)?;
    let key_length = usize::from(u16::from_be_bytes(take(data)?));
    let (tag, key) = (take_slice(data, usize::from(tag_length))?, take_slice(data, key_length)?);
    put(text, format_args!("{algorithm} "));
    octets::hex(tag, DIGITS, text);
    text.push(' ');
    octets::base64(key, text);
    while !data.is_empty() {
        put(text, format_args!(" {}", name(data)?));
    }
    Some(())
}
