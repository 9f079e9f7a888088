//! SVCB and HTTPS service parameters (RFC 9460 §2.1 and appendix A).
//!
//! A value that is invalid for its key is formatted as raw octets under `keyNNN`, so that no data is lost.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{
    NameContext, Reason, TokenReader, parse_address, parse_number, push_display as append_addresses,
    push_string, take, take_slice, take_string,
};
use crate::{name::wire_length, present::octets};

/// The value type of a service parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueKind {
    Empty,
    Keys,
    Protocols,
    Port,
    Addresses4,
    Addresses6,
    Base64,
    Text,
    Numbers,
}

const KEYS: [(&str, ValueKind); 10] = [
    ("mandatory", ValueKind::Keys),
    ("alpn", ValueKind::Protocols),
    ("no-default-alpn", ValueKind::Empty),
    ("port", ValueKind::Port),
    ("ipv4hint", ValueKind::Addresses4),
    ("ech", ValueKind::Base64),
    ("ipv6hint", ValueKind::Addresses6),
    ("dohpath", ValueKind::Text),
    ("ohttp", ValueKind::Empty),
    ("tls-supported-groups", ValueKind::Numbers),
];

/// Additional key names that the first release wrote to the store. Their values are raw octets.
const STORED_KEYS: [(&str, u16); 3] = [("docpath", 10), ("pvd", 11), ("oots", 12)];

pub(super) fn read(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let mut parameters = BTreeMap::new();
    while tokens.peek().is_some() {
        let token = tokens.next()?;
        let equals_index = token.text.iter().position(|&octet| octet == b'=');
        let (key, value_text) = token.text.split_at(equals_index.unwrap_or(token.text.len()));
        let name = || String::from_utf8_lossy(key).chars().take(64).collect::<String>();
        let number = key_number(key, tokens.naming);
        let number = number.ok_or_else(|| format!("unknown parameter key {:?}", name()))?;
        let kind = value_kind(key, number);
        let value = parse_value(kind, value_text.get(1..).unwrap_or_default(), tokens.naming)
            .ok_or_else(|| format!("{:?} cannot have the value {:?}", name(), token.excerpt()))?;
        if parameters.insert(number, value).is_some() {
            return Err(format!("{:?} appears twice", name()).into());
        }
    }
    for (key, value) in parameters {
        let length = u16::try_from(value.len()).map_err(|_long| "a parameter is too long")?;
        data.extend([key, length].iter().flat_map(|number| number.to_be_bytes()));
        data.extend(value);
    }
    Ok(())
}

fn key_number(key: &[u8], naming: NameContext<'_>) -> Option<u16> {
    if let Some(digits) = key.strip_prefix(b"key") {
        return parse_number(digits);
    }
    let known = KEYS.iter().map(|(name, _)| *name).zip(0..);
    let stored = STORED_KEYS.into_iter().filter(|_| matches!(naming, NameContext::Stored));
    known.chain(stored).find(|(name, _)| name.as_bytes() == key).map(|(_, number)| number)
}

/// Returns the value type of a key given by its mnemonic. `None` means raw octets, as for `key123`.
fn value_kind(key: &[u8], number: u16) -> Option<ValueKind> {
    KEYS.get(usize::from(number)).filter(|(name, _)| name.as_bytes() == key).map(|(_, kind)| *kind)
}

fn parse_value(kind: Option<ValueKind>, value_text: &[u8], naming: NameContext<'_>) -> Option<Vec<u8>> {
    let value_text =
        value_text.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value_text);
    let mut unescaped = Vec::with_capacity(value_text.len());
    octets::unescape(value_text, &mut unescaped).ok()?;
    let parse_list = |read: fn(&[u8]) -> Option<Vec<u8>>| {
        let parts = split_list(&unescaped).iter().map(|part| read(part)).collect::<Option<Vec<_>>>()?;
        Some(parts.concat()).filter(|octets| !octets.is_empty())
    };
    let parse_u16 = |part: &[u8]| parse_number::<u16>(part).map(|number| number.to_be_bytes().to_vec());
    match kind {
        None | Some(ValueKind::Text) => Some(unescaped),
        Some(ValueKind::Empty) => unescaped.is_empty().then_some(unescaped),
        Some(ValueKind::Port) => parse_u16(&unescaped),
        Some(ValueKind::Numbers) => parse_list(parse_u16),
        Some(ValueKind::Keys) => {
            let mut keys = split_list(&unescaped)
                .iter()
                .map(|key| key_number(key, naming))
                .collect::<Option<Vec<_>>>()?;
            keys.sort_unstable();
            Some(keys.iter().flat_map(|key| key.to_be_bytes()).collect())
        }
        Some(ValueKind::Protocols) => parse_list(|part| {
            let mut octets = Vec::new();
            push_string(part, &mut octets).ok().filter(|()| !part.is_empty())?;
            Some(octets)
        }),
        Some(ValueKind::Addresses4) => {
            parse_list(|part| Some(parse_address::<Ipv4Addr>(part)?.octets().to_vec()))
        }
        Some(ValueKind::Addresses6) => {
            parse_list(|part| Some(parse_address::<Ipv6Addr>(part)?.octets().to_vec()))
        }
        Some(ValueKind::Base64) => octets::decode_base64([&unescaped[..]].into_iter()),
    }
}

/// Splits a comma-separated list. A comma within an item is escaped with a backslash (RFC 9460 appendix A.1).
fn split_list(list: &[u8]) -> Vec<Vec<u8>> {
    let mut items = vec![Vec::new()];
    let mut escaped = false;
    for &octet in list {
        match octet {
            b'\\' if !escaped => escaped = true,
            b',' if !escaped => items.push(Vec::new()),
            _ => {
                items.last_mut().into_iter().for_each(|item| item.push(octet));
                escaped = false;
            }
        }
    }
    items
}

pub(super) fn format(mut data: &[u8], text: &mut String) -> Option<()> {
    let mut previous_key = None;
    let mut first = true;
    while !data.is_empty() {
        let key = u16::from_be_bytes(take(&mut data)?);
        let length = u16::from_be_bytes(take(&mut data)?);
        let value = take_slice(&mut data, usize::from(length))?;
        if previous_key.is_some_and(|previous_key| previous_key >= key) {
            return None;
        }
        text.push_str(if first { "" } else { " " });
        previous_key = Some(key);
        first = false;
        let known = KEYS.get(usize::from(key));
        match known.and_then(|(name, kind)| Some((name, format_value(*kind, value)?))) {
            Some((name, None)) => text.push_str(name),
            Some((name, Some(value))) => append_addresses(text, format_args!("{name}={value}")),
            None => {
                append_addresses(text, format_args!("key{key}="));
                octets::quote(value, text);
            }
        }
    }
    Some(())
}

/// Whether the first release can parse these parameters: only `alpn`, `port` and address hints, with no
/// character that any release escapes.
pub(super) fn is_backward_compatible(data: &[u8]) -> bool {
    let target = data.get(2..).and_then(|target| target.get(wire_length(target)?..));
    let Some(mut rest) = target else { return false };
    while let Some(key) = take(&mut rest).map(u16::from_be_bytes) {
        let length = take(&mut rest).map(u16::from_be_bytes).map(usize::from);
        let kind = match key {
            1 => ValueKind::Protocols,
            3 => ValueKind::Port,
            4 => ValueKind::Addresses4,
            6 => ValueKind::Addresses6,
            _ => return false,
        };
        let value = length
            .and_then(|length| take_slice(&mut rest, length))
            .and_then(|value| format_value(kind, value)?);
        if value.is_none_or(|text| {
            text.contains(|character: char| "\"+_".contains(character) || (key == 1 && character == ':'))
        }) {
            return false;
        }
    }
    true
}

/// Formats a value. Returns `None` if it is invalid for `kind`, and `Some(None)` if the key takes no value.
fn format_value(kind: ValueKind, value: &[u8]) -> Option<Option<String>> {
    let mut text = String::new();
    match kind {
        ValueKind::Empty => return value.is_empty().then_some(None),
        ValueKind::Text => octets::quote(value, &mut text),
        ValueKind::Base64 => octets::base64(value, &mut text),
        ValueKind::Port => append_addresses(&mut text, u16::from_be_bytes(value.try_into().ok()?)),
        ValueKind::Numbers => {
            text = format_list(value, |octets| Some(u16::from_be_bytes(take(octets)?).to_string()))?
        }
        ValueKind::Addresses4 => {
            text = format_list(value, |octets| Some(Ipv4Addr::from(take(octets)?).to_string()))?
        }
        ValueKind::Addresses6 => {
            text = format_list(value, |octets| Some(Ipv6Addr::from(take(octets)?).to_string()))?
        }
        ValueKind::Keys => {
            text = format_list(value, |octets| {
                let key = u16::from_be_bytes(take(octets)?);
                Some(
                    KEYS.get(usize::from(key))
                        .map_or_else(|| format!("key{key}"), |(name, _)| (*name).to_owned()),
                )
            })?;
        }
        ValueKind::Protocols => text = format_protocols(value)?,
    }
    (!value.is_empty()).then_some(Some(text))
}

fn format_list(mut value: &[u8], item: impl Fn(&mut &[u8]) -> Option<String>) -> Option<String> {
    let mut items = Vec::new();
    while !value.is_empty() {
        items.push(item(&mut value)?);
    }
    Some(items.join(","))
}

/// Formats ALPN protocol IDs, in quotes if any has special characters.
fn format_protocols(value: &[u8]) -> Option<String> {
    let mut octets = Vec::new();
    let mut value = value;
    while !value.is_empty() {
        if !octets.is_empty() {
            octets.push(b',');
        }
        let name = take_string(&mut value).filter(|name| !name.is_empty())?;
        name.iter().for_each(|&octet| match octet {
            b',' | b'\\' => octets.extend([b'\\', octet]),
            _ => octets.push(octet),
        });
    }
    let is_plain = |octet: &u8| octet.is_ascii_alphanumeric() || b",./-_:+".contains(octet);
    let plain = octets.iter().all(is_plain).then(|| String::from_utf8_lossy(&octets).into_owned());
    Some(plain.unwrap_or_else(|| {
        let mut text = String::new();
        octets::quote(&octets, &mut text);
        text
    }))
}
