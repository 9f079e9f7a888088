//! Field types of record data, in wire and presentation format.
//!
//! [`Field::read`] makes octets of words, [`Field::show`] words of octets. Together with the table in
//! [`super::types`] they are the presentation forms of all types.

mod lists;
mod location;
mod relay;
mod service;

use std::{
    borrow::Cow,
    fmt::Write as _,
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{lexer::Token, naming::Naming, octets, types};
use crate::{Name, name::wire_length};

/// What is wrong with a text.
pub(super) type Reason = Cow<'static, str>;

/// Octets of one string (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;

const DIGITS: &[u8; 16] = b"0123456789ABCDEF";

/// A part of record data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    /// Numbers, in network order.
    U8,
    U16,
    U32,
    /// 32 bits, also written with units: `1h30m`.
    Seconds,
    /// Seconds since 1970, or `YYYYMMDDHHmmSS` (RFC 4034 §3.2).
    Time,
    /// The number of a type, written as its name.
    Type,
    /// The number of an algorithm of DNSSEC, or its name (RFC 4034 §A.1).
    Algorithm,
    /// The kind of a certificate, or its name (RFC 4398 §2.1).
    Certificate,
    Address4,
    Address6,
    Name,
    Mailbox,
    /// A string.
    Text,
    /// Strings up to the end; long ones are cut.
    Texts,
    /// Text up to the end, without a length.
    Value,
    /// A string of letters and digits (RFC 8659 §4.1).
    Tag,
    /// Octets up to the end.
    Hex,
    Base64,
    /// Octets with their length.
    Salt,
    Base32,
    /// A fixed number of octets: `00-00-5e-00-53-2a`.
    Eui(usize),
    /// 64 bits: `0014:4fff:ff20:ee64` (RFC 6742 §2.1.2).
    Groups,
    Nsap,
    /// Which types there are (RFC 4034 §4.1.2).
    Types,
    /// Ports of a protocol (RFC 1035 §3.4.2).
    Services,
    /// Address prefixes (RFC 3123).
    Prefixes,
    /// RFC 1876.
    Location,
    /// A gateway: an address or a name, with what says which; a key follows (RFC 4025), or not (RFC 8777).
    Relay {
        key: bool,
    },
    /// RFC 8005.
    Hip,
    /// RFC 9460 §2.1.
    Parameters,
}

/// The words that are not read yet.
#[derive(Debug)]
pub(super) struct Words<'w, 'a> {
    left: &'w [Token<'a>],
    naming: Naming<'w>,
}

impl<'w, 'a> Words<'w, 'a> {
    pub(super) fn new(left: &'w [Token<'a>], naming: Naming<'w>) -> Words<'w, 'a> {
        Words { left, naming }
    }

    pub(super) fn peek(&self) -> Option<Token<'a>> {
        self.left.first().copied()
    }

    fn next(&mut self) -> Result<Token<'a>, Reason> {
        let (first, left) = self.left.split_first().ok_or("a field is missing at the end")?;
        self.left = left;
        Ok(*first)
    }

    /// All that are left, without a look at their quotes.
    fn rest(&mut self) -> impl Iterator<Item = &'a [u8]> + use<'w, 'a> {
        std::mem::take(&mut self.left).iter().map(|word| word.text)
    }

    /// A decimal number.
    fn number<T: TryFrom<u64>>(&mut self) -> Result<T, Reason> {
        let word = self.next()?;
        let wrong = || format!("{:?} is not a {}-bit number", word.shown(), 8 * size_of::<T>());
        number(word.text).ok_or_else(|| wrong().into())
    }

    fn name(&mut self) -> Result<Name, Reason> {
        let word = self.next()?;
        self.naming.name(word.text).map_err(|error| error.to_string().into())
    }

    fn octets(&mut self) -> Result<Vec<u8>, Reason> {
        let word = self.next()?;
        let mut octets = Vec::with_capacity(word.text.len());
        if !word.quoted && octets::unescaped(word.text).any(|(_, octet)| octet == b'"') {
            return Err("a quote is inside a word; quote the whole string".into());
        }
        octets::unescape(word.text, &mut octets)?;
        Ok(octets)
    }
}

fn number<T: TryFrom<u64>>(text: &[u8]) -> Option<T> {
    let text =
        std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|octet| octet.is_ascii_digit()))?;
    text.parse().ok().and_then(|number: u64| T::try_from(number).ok())
}

/// A time as files have it: seconds, or numbers with units (`1w2d3h4m5s`).
pub(super) fn seconds(text: &[u8]) -> Option<u32> {
    if text.iter().all(u8::is_ascii_digit) {
        return number(text);
    }
    let mut sum = 0_u64;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.iter().take_while(|octet| octet.is_ascii_digit()).count();
        let (count, after) = rest.split_at(digits);
        let (unit, after) = after.split_first()?;
        let unit = match unit.to_ascii_lowercase() {
            b's' => 1,
            b'm' => 60,
            b'h' => 3600,
            b'd' => 86_400,
            b'w' => 604_800,
            _ => return None,
        };
        sum += u64::from(number::<u32>(count).filter(|_| digits > 0)?) * unit;
        rest = after;
    }
    u32::try_from(sum).ok()
}

impl Field {
    /// Appends the octets that the next words stand for.
    pub(super) fn read(self, words: &mut Words<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
        match self {
            Field::U8 => data.push(words.number()?),
            Field::U16 => data.extend(words.number::<u16>()?.to_be_bytes()),
            Field::U32 => data.extend(words.number::<u32>()?.to_be_bytes()),
            Field::Seconds => data.extend(parsed(words, "a time, as in 3600 or 1h", seconds)?.to_be_bytes()),
            Field::Time => data.extend(parsed(words, "a time, as in 20380119031407", time)?.to_be_bytes()),
            Field::Type => data.extend(parsed(words, "a type", types::number)?.to_be_bytes()),
            Field::Algorithm => data.push(parsed(words, "an algorithm", |text| named(&ALGORITHMS, text))?),
            Field::Certificate => {
                let kind = parsed(words, "a certificate type", |text| named(&CERTIFICATES, text))?;
                data.extend(kind.to_be_bytes());
            }
            Field::Address4 => data.extend(parsed(words, "an IPv4 address", address::<Ipv4Addr>)?.octets()),
            Field::Address6 => data.extend(parsed(words, "an IPv6 address", address::<Ipv6Addr>)?.octets()),
            Field::Name => data.extend(words.name()?.as_wire()),
            Field::Mailbox => {
                let word = words.next()?;
                let name = words.naming.mailbox(word.text).map_err(|error| error.to_string())?;
                data.extend(name.as_wire());
            }
            Field::Text => push_string(&words.octets()?, data)?,
            Field::Texts => return texts(words, data),
            Field::Value => data.extend(words.octets()?),
            Field::Tag => {
                let tag = words.octets()?;
                if tag.is_empty() || !tag.iter().all(u8::is_ascii_alphanumeric) {
                    return Err("the tag must be alphanumeric".into());
                }
                push_string(&tag, data)?;
            }
            Field::Hex => {
                let octets = octets::unhex(words.rest());
                data.extend(filled(octets, words.naming, "hexadecimal digits")?);
            }
            Field::Base64 => {
                let octets = octets::unbase64(words.rest());
                data.extend(filled(octets, words.naming, "Base 64")?);
            }
            Field::Salt => {
                let salt = |text: &[u8]| {
                    if text == b"-" { Some(Vec::new()) } else { octets::unhex([text].into_iter()) }
                };
                push_string(&parsed(words, "hexadecimal digits, or '-'", salt)?, data)?;
            }
            Field::Base32 => push_string(&parsed(words, "Base 32", octets::unbase32)?, data)?,
            Field::Eui(size) => {
                data.extend(parsed(words, "an address, as in 00-00-5e-00-53-2a", |text| eui(text, size))?)
            }
            Field::Groups => data.extend(parsed(words, "four groups, as in 0014:4fff:ff20:ee64", groups)?),
            Field::Nsap => data.extend(parsed(words, "an address, as in 0x47.0005.80", nsap)?),
            Field::Types => return lists::read_types(words, data),
            Field::Services => return lists::read_services(words, data),
            Field::Prefixes => return lists::read_prefixes(words, data),
            Field::Location => return location::read(words, data),
            Field::Relay { key } => return relay::read(words, key, data),
            Field::Hip => return relay::read_hip(words, data),
            Field::Parameters => return service::read(words, data),
        }
        Ok(())
    }

    /// Takes the octets of this part off `data` and appends their text; `None` when they are none of it.
    pub(super) fn show(self, data: &mut &[u8], text: &mut String) -> Option<()> {
        // Lists may be empty, and are no word then.
        if !text.is_empty() && (!data.is_empty() || self == Field::Value) {
            text.push(' ');
        }
        match self {
            Field::U8 | Field::Algorithm => show(text, take::<1>(data)?[0]),
            Field::U16 | Field::Certificate => show(text, u16::from_be_bytes(take(data)?)),
            Field::U32 | Field::Seconds | Field::Time => show(text, u32::from_be_bytes(take(data)?)),
            Field::Type => text.push_str(&super::type_name(u16::from_be_bytes(take(data)?))),
            Field::Address4 => show(text, Ipv4Addr::from(take(data)?)),
            Field::Address6 => show(text, Ipv6Addr::from(take(data)?)),
            Field::Name | Field::Mailbox => {
                let (name, rest) = data.split_at_checked(wire_length(data)?)?;
                *data = rest;
                show(text, Name::from_wire(name).ok()?);
            }
            Field::Text => octets::quote(string(data)?, text),
            Field::Texts => {
                while !data.is_empty() {
                    if text.ends_with('"') {
                        text.push(' ');
                    }
                    octets::quote(string(data)?, text);
                }
            }
            Field::Value => octets::quote(std::mem::take(data), text),
            Field::Tag => {
                let tag = string(data)?;
                let is_tag = !tag.is_empty() && tag.iter().all(u8::is_ascii_alphanumeric);
                text.push_str(std::str::from_utf8(tag).ok().filter(|_| is_tag)?);
            }
            Field::Hex => octets::hex(std::mem::take(data), DIGITS, text),
            Field::Base64 => octets::base64(std::mem::take(data), text),
            Field::Salt => match string(data)? {
                [] => text.push('-'),
                salt => octets::hex(salt, DIGITS, text),
            },
            Field::Base32 => octets::base32(string(data)?, text),
            Field::Eui(size) => joined(data, size, 1, '-', text)?,
            Field::Groups => joined(data, 8, 2, ':', text)?,
            Field::Nsap => {
                text.push_str("0x");
                octets::hex(std::mem::take(data), DIGITS, text);
            }
            Field::Types => lists::show_types(std::mem::take(data), text)?,
            Field::Services => lists::show_services(std::mem::take(data), text)?,
            Field::Prefixes => lists::show_prefixes(std::mem::take(data), text)?,
            Field::Location => location::show(take(data)?, text)?,
            Field::Relay { key } => relay::show(data, key, text)?,
            Field::Hip => relay::show_hip(data, text)?,
            Field::Parameters => service::show(std::mem::take(data), text)?,
        }
        Some(())
    }

    /// Whether every text that [`Field::show`] writes is read back as the same octets.
    pub(super) const fn is_plain(self) -> bool {
        use Field::{Address4, Address6, Mailbox, Name, Tag, Text, Time, U8, U16, U32, Value};
        matches!(
            self,
            U8 | U16
                | U32
                | Field::Seconds
                | Time
                | Address4
                | Address6
                | Name
                | Mailbox
                | Text
                | Field::Texts
                | Value
                | Tag
        )
    }

    /// Whether the first release reads the text of `data` as the same octets. Its reader of service parameters knows
    /// fewer characters than there are, and it writes no gateway as nothing.
    pub(super) fn is_read_by_all(rtype: u16, data: &[u8]) -> bool {
        match rtype {
            45 => data.get(1).is_some_and(|kind| *kind != 0),
            64 | 65 => service::is_read_by_all(data),
            _ => true,
        }
    }
}

/// The next word as `parse` reads it.
fn parsed<'a, T>(
    words: &mut Words<'_, 'a>,
    accepted: &str,
    parse: impl FnOnce(&'a [u8]) -> Option<T>,
) -> Result<T, Reason> {
    let word = words.next()?;
    parse(word.text).ok_or_else(|| format!("{:?} is not {accepted}", word.shown()).into())
}

/// Keys and digests are not empty, except those that the first release has stored.
fn filled(octets: Option<Vec<u8>>, naming: Naming<'_>, accepted: &str) -> Result<Vec<u8>, Reason> {
    let is_taken = |octets: &Vec<u8>| !octets.is_empty() || matches!(naming, Naming::Stored);
    octets.filter(is_taken).ok_or_else(|| format!("the last field is not {accepted}").into())
}

fn address<A: std::str::FromStr>(text: &[u8]) -> Option<A> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn texts(words: &mut Words<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    words.peek().ok_or("the data is empty")?;
    while words.peek().is_some() {
        let octets = words.octets()?;
        if octets.is_empty() {
            data.push(0);
        }
        for piece in octets.chunks(STRING_BYTES_MAX) {
            push_string(piece, data)?;
        }
    }
    Ok(())
}

/// Appends a string with its length.
fn push_string(octets: &[u8], data: &mut Vec<u8>) -> Result<(), Reason> {
    data.push(u8::try_from(octets.len()).map_err(|_long| "a string of more than 255 octets")?);
    data.extend(octets);
    Ok(())
}

/// Takes `N` octets off `data`.
fn take<const N: usize>(data: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = data.split_first_chunk::<N>()?;
    *data = rest;
    Some(*taken)
}

/// Takes `count` octets off `data`.
fn take_slice<'a>(data: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, rest) = data.split_at_checked(count)?;
    *data = rest;
    Some(taken)
}

/// Takes a string with its length off `data`.
fn string<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let [length] = take(data)?;
    take_slice(data, usize::from(length))
}

fn show(text: &mut String, value: impl std::fmt::Display) {
    // Writing to a string cannot fail.
    let _always = write!(text, "{value}");
}

/// Writes `size` octets as groups of `each`.
fn joined(data: &mut &[u8], size: usize, each: usize, by: char, text: &mut String) -> Option<()> {
    for (index, group) in take_slice(data, size)?.chunks(each).enumerate() {
        if index > 0 {
            text.push(by);
        }
        octets::hex(group, b"0123456789abcdef", text);
    }
    Some(())
}

fn eui(text: &[u8], size: usize) -> Option<Vec<u8>> {
    let parts: Vec<&[u8]> = text.split(|&octet| octet == b'-').collect();
    let fits = parts.len() == size && parts.iter().all(|part| part.len() == 2);
    octets::unhex(parts.into_iter()).filter(|_| fits)
}

fn groups(text: &[u8]) -> Option<Vec<u8>> {
    let parts: Vec<&[u8]> = text.split(|&octet| octet == b':').collect();
    let group = |part: &&[u8]| {
        let part = std::str::from_utf8(part)
            .ok()
            .filter(|part| (1..=4).contains(&part.len()) && !part.contains('+'))?;
        u16::from_str_radix(part, 16).ok().map(u16::to_be_bytes)
    };
    let octets = parts.iter().map(group).collect::<Option<Vec<_>>>()?;
    (parts.len() == 4).then(|| octets.concat())
}

fn nsap(text: &[u8]) -> Option<Vec<u8>> {
    let digits = text.strip_prefix(b"0x").or_else(|| text.strip_prefix(b"0X"))?;
    octets::unhex(digits.split(|&octet| octet == b'.')).filter(|octets| !octets.is_empty())
}

/// `YYYYMMDDHHmmSS`, or seconds since 1970, which wrap around (RFC 4034 §3.1.5).
fn time(text: &[u8]) -> Option<u32> {
    if text.len() != 14 {
        return number(text);
    }
    let part = |from, to| number::<i64>(text.get(from..to)?);
    let (year, month, day) = (part(0, 4)?, part(4, 6)?, part(6, 8)?);
    let (hour, minute, second) = (part(8, 10)?, part(10, 12)?, part(12, 14)?);
    let is_time =
        (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second <= 60;
    // Days since the first of March of the year 0 (a leap day is the last of such a year).
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = 365 * year + year.div_euclid(4) - year.div_euclid(100)
        + year.div_euclid(400)
        + (153 * month + 2) / 5
        + day
        - 1;
    let seconds = (days - 719_468) * 86_400 + hour * 3600 + minute * 60 + second;
    u32::try_from(seconds.rem_euclid(1 << 32)).ok().filter(|_| is_time)
}

/// A number, or the name that it has in `table`.
fn named<T: TryFrom<u64> + Copy>(table: &[(&str, T)], text: &[u8]) -> Option<T> {
    let found = table.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(text));
    found.map(|(_, number)| *number).or_else(|| number(text))
}

const ALGORITHMS: [(&str, u8); 14] = [
    ("RSAMD5", 1),
    ("DH", 2),
    ("DSA", 3),
    ("RSASHA1", 5),
    ("NSEC3RSASHA1", 7),
    ("RSASHA256", 8),
    ("RSASHA512", 10),
    ("ECDSAP256SHA256", 13),
    ("ECDSAP384SHA384", 14),
    ("ED25519", 15),
    ("ED448", 16),
    ("INDIRECT", 252),
    ("PRIVATEDNS", 253),
    ("PRIVATEOID", 254),
];

const CERTIFICATES: [(&str, u16); 10] = [
    ("PKIX", 1),
    ("SPKI", 2),
    ("PGP", 3),
    ("IPKIX", 4),
    ("ISPKI", 5),
    ("IPGP", 6),
    ("ACPKIX", 7),
    ("IACPKIX", 8),
    ("URI", 253),
    ("OID", 254),
];
