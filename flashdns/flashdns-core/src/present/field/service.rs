//! Parameters of a service (RFC 9460 §2.1 and appendix A).
//!
//! A value that its key cannot have is written under the key's number, octet by octet, so that nothing is lost.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{Naming, Reason, Words, address, number, push_string, show as put, string, take, take_slice};
use crate::{name::wire_length, present::octets};

/// What the value of a key is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Nothing,
    Keys,
    Protocols,
    Port,
    Addresses4,
    Addresses6,
    Base64,
    Text,
    Numbers,
}

const KEYS: [(&str, Kind); 10] = [
    ("mandatory", Kind::Keys),
    ("alpn", Kind::Protocols),
    ("no-default-alpn", Kind::Nothing),
    ("port", Kind::Port),
    ("ipv4hint", Kind::Addresses4),
    ("ech", Kind::Base64),
    ("ipv6hint", Kind::Addresses6),
    ("dohpath", Kind::Text),
    ("ohttp", Kind::Nothing),
    ("tls-supported-groups", Kind::Numbers),
];

/// Names that the first release has written into the store for more keys, whose values are octets there.
const STORED_KEYS: [(&str, u16); 3] = [("docpath", 10), ("pvd", 11), ("oots", 12)];

pub(super) fn read(words: &mut Words<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    let mut parameters = BTreeMap::new();
    while words.peek().is_some() {
        let word = words.next()?;
        let at = word.text.iter().position(|&octet| octet == b'=');
        let (key, written) = word.text.split_at(at.unwrap_or(word.text.len()));
        let name = || String::from_utf8_lossy(key).chars().take(64).collect::<String>();
        let number = key_number(key, words.naming);
        let number = number.ok_or_else(|| format!("unknown parameter key {:?}", name()))?;
        let kind = kind(key, number);
        let value = value(kind, written.get(1..).unwrap_or_default(), words.naming)
            .ok_or_else(|| format!("{:?} cannot have the value {:?}", name(), word.shown()))?;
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

fn key_number(key: &[u8], naming: Naming<'_>) -> Option<u16> {
    if let Some(digits) = key.strip_prefix(b"key") {
        return number(digits);
    }
    let known = KEYS.iter().map(|(name, _)| *name).zip(0..);
    let stored = STORED_KEYS.into_iter().filter(|_| matches!(naming, Naming::Stored));
    known.chain(stored).find(|(name, _)| name.as_bytes() == key).map(|(_, number)| number)
}

/// What a value is, by how its key is written: under `key123` it is octets.
fn kind(key: &[u8], number: u16) -> Option<Kind> {
    KEYS.get(usize::from(number)).filter(|(name, _)| name.as_bytes() == key).map(|(_, kind)| *kind)
}

fn value(kind: Option<Kind>, written: &[u8], naming: Naming<'_>) -> Option<Vec<u8>> {
    let written = written.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(written);
    let mut plain = Vec::with_capacity(written.len());
    octets::unescape(written, &mut plain).ok()?;
    let each = |read: fn(&[u8]) -> Option<Vec<u8>>| {
        let parts = split(&plain).iter().map(|part| read(part)).collect::<Option<Vec<_>>>()?;
        Some(parts.concat()).filter(|octets| !octets.is_empty())
    };
    let numbers = |part: &[u8]| number::<u16>(part).map(|number| number.to_be_bytes().to_vec());
    match kind {
        None | Some(Kind::Text) => Some(plain),
        Some(Kind::Nothing) => plain.is_empty().then_some(plain),
        Some(Kind::Port) => numbers(&plain),
        Some(Kind::Numbers) => each(numbers),
        Some(Kind::Keys) => {
            let mut keys =
                split(&plain).iter().map(|key| key_number(key, naming)).collect::<Option<Vec<_>>>()?;
            keys.sort_unstable();
            Some(keys.iter().flat_map(|key| key.to_be_bytes()).collect())
        }
        Some(Kind::Protocols) => each(|part| {
            let mut octets = Vec::new();
            push_string(part, &mut octets).ok().filter(|()| !part.is_empty())?;
            Some(octets)
        }),
        Some(Kind::Addresses4) => each(|part| Some(address::<Ipv4Addr>(part)?.octets().to_vec())),
        Some(Kind::Addresses6) => each(|part| Some(address::<Ipv6Addr>(part)?.octets().to_vec())),
        Some(Kind::Base64) => octets::unbase64([&plain[..]].into_iter()),
    }
}

/// The items of a list; a comma of an item has a backslash before it (RFC 9460 appendix A.1).
fn split(list: &[u8]) -> Vec<Vec<u8>> {
    let (mut items, mut escaped) = (vec![Vec::new()], false);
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

pub(super) fn show(mut data: &[u8], text: &mut String) -> Option<()> {
    let (mut last, mut first) = (None, true);
    while !data.is_empty() {
        let key = u16::from_be_bytes(take(&mut data)?);
        let length = u16::from_be_bytes(take(&mut data)?);
        let value = take_slice(&mut data, usize::from(length))?;
        if last.is_some_and(|last| last >= key) {
            return None;
        }
        text.push_str(if first { "" } else { " " });
        (last, first) = (Some(key), false);
        let known = KEYS.get(usize::from(key));
        match known.and_then(|(name, kind)| Some((name, shown(*kind, value)?))) {
            Some((name, None)) => text.push_str(name),
            Some((name, Some(value))) => put(text, format_args!("{name}={value}")),
            None => {
                put(text, format_args!("key{key}="));
                octets::quote(value, text);
            }
        }
    }
    Some(())
}

/// Whether there are only protocols, a port and addresses after priority and target, in characters that never
/// needed an escape.
pub(super) fn is_read_by_all(data: &[u8]) -> bool {
    let target = data.get(2..).and_then(|target| target.get(wire_length(target)?..));
    let Some(mut rest) = target else { return false };
    while let Some(key) = take(&mut rest).map(u16::from_be_bytes) {
        let length = take(&mut rest).map(u16::from_be_bytes).map(usize::from);
        let kind = match key {
            1 => Kind::Protocols,
            3 => Kind::Port,
            4 => Kind::Addresses4,
            6 => Kind::Addresses6,
            _ => return false,
        };
        let value =
            length.and_then(|length| take_slice(&mut rest, length)).and_then(|value| shown(kind, value)?);
        if value
            .is_none_or(|text| text.contains(|odd: char| "\"+_".contains(odd) || (key == 1 && odd == ':')))
        {
            return false;
        }
    }
    true
}

/// The text of a value, if it can have one; of some keys it is none.
fn shown(kind: Kind, value: &[u8]) -> Option<Option<String>> {
    let mut text = String::new();
    match kind {
        Kind::Nothing => return value.is_empty().then_some(None),
        Kind::Text => octets::quote(value, &mut text),
        Kind::Base64 => octets::base64(value, &mut text),
        Kind::Port => put(&mut text, u16::from_be_bytes(value.try_into().ok()?)),
        Kind::Numbers => text = list(value, |octets| Some(u16::from_be_bytes(take(octets)?).to_string()))?,
        Kind::Addresses4 => text = list(value, |octets| Some(Ipv4Addr::from(take(octets)?).to_string()))?,
        Kind::Addresses6 => text = list(value, |octets| Some(Ipv6Addr::from(take(octets)?).to_string()))?,
        Kind::Keys => {
            text = list(value, |octets| {
                let key = u16::from_be_bytes(take(octets)?);
                Some(
                    KEYS.get(usize::from(key))
                        .map_or_else(|| format!("key{key}"), |(name, _)| (*name).to_owned()),
                )
            })?;
        }
        Kind::Protocols => text = protocols(value)?,
    }
    Some(Some(text)).filter(|_| !value.is_empty())
}

fn list(mut value: &[u8], item: impl Fn(&mut &[u8]) -> Option<String>) -> Option<String> {
    let mut items = Vec::new();
    while !value.is_empty() {
        items.push(item(&mut value)?);
    }
    Some(items.join(","))
}

/// Names of protocols, in quotes where one has characters that mean something.
fn protocols(value: &[u8]) -> Option<String> {
    let (mut octets, mut value) = (Vec::new(), value);
    while !value.is_empty() {
        if !octets.is_empty() {
            octets.push(b',');
        }
        let name = string(&mut value).filter(|name| !name.is_empty())?;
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
