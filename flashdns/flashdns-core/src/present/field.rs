//! Field types of RDATA, in wire and presentation format.
//!
//! [`Field::read`] converts tokens to octets, and [`Field::format`] converts octets to text. With the table
//! in [`super::types`], they define the presentation format of every record type.

mod lists;
mod location;
mod relay;
mod service;

use std::{
    borrow::Cow,
    fmt::Write as _,
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{lexer::Token, octets, relative_names::NameContext, types};
use crate::{Name, name::wire_length};

/// The message of a parse error.
pub(super) type Reason = Cow<'static, str>;

/// Maximum length of a character-string (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;

const DIGITS: &[u8; 16] = b"0123456789ABCDEF";

/// The type of one RDATA field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    /// An unsigned integer. The wider ones are in network byte order.
    U8,
    U16,
    U32,
    /// A 32-bit duration, optionally written with units: `1h30m`.
    Seconds,
    /// Seconds since 1970, or `YYYYMMDDHHmmSS` (RFC 4034 §3.2).
    Time,
    /// A record type, written as its mnemonic.
    Type,
    /// A DNSSEC algorithm, as a number or mnemonic (RFC 4034 §A.1).
    Algorithm,
    /// A certificate type, as a number or mnemonic (RFC 4398 §2.1).
    Certificate,
    Address4,
    Address6,
    Name,
    Mailbox,
    /// A character-string.
    Text,
    /// Character-strings that fill the rest of the RDATA. Long ones are split.
    Texts,
    /// Text that fills the rest of the RDATA, without a length prefix.
    Value,
    /// A string of letters and digits (RFC 8659 §4.1).
    Tag,
    /// The rest of the RDATA, in hexadecimal.
    Hex,
    Base64,
    /// Length-prefixed octets in hexadecimal, or `-` if empty.
    Salt,
    Base32,
    /// A fixed number of octets: `00-00-5e-00-53-2a`.
    Eui(usize),
    /// 64 bits: `0014:4fff:ff20:ee64` (RFC 6742 §2.1.2).
    Groups,
    Nsap,
    /// A type bitmap (RFC 4034 §4.1.2).
    Types,
    /// The protocol and port bitmap of a WKS record (RFC 1035 §3.4.2).
    Services,
    /// Address prefixes (RFC 3123).
    Prefixes,
    /// LOC data (RFC 1876).
    Location,
    /// A gateway type and a gateway address or name. A key follows in IPSECKEY (RFC 4025), but not in
    /// AMTRELAY (RFC 8777).
    Relay {
        key: bool,
    },
    /// HIP data (RFC 8005).
    Hip,
    /// SVCB service parameters (RFC 9460 §2.1).
    Parameters,
}

/// A cursor over the tokens of one record's RDATA.
#[derive(Debug)]
pub(super) struct TokenReader<'w, 'a> {
    remaining: &'w [Token<'a>],
    naming: NameContext<'w>,
}

impl<'w, 'a> TokenReader<'w, 'a> {
    pub(super) fn new(remaining: &'w [Token<'a>], naming: NameContext<'w>) -> TokenReader<'w, 'a> {
        TokenReader { remaining, naming }
    }

    pub(super) fn peek(&self) -> Option<Token<'a>> {
        self.remaining.first().copied()
    }

    fn next(&mut self) -> Result<Token<'a>, Reason> {
        let (first, remaining) = self.remaining.split_first().ok_or("a field is missing at the end")?;
        self.remaining = remaining;
        Ok(*first)
    }

    /// Consumes all remaining tokens, whether quoted or not.
    fn rest(&mut self) -> impl Iterator<Item = &'a [u8]> + use<'w, 'a> {
        std::mem::take(&mut self.remaining).iter().map(|token| token.text)
    }

    /// Reads a decimal number.
    fn number<T: TryFrom<u64>>(&mut self) -> Result<T, Reason> {
        let token = self.next()?;
        let error_message = || format!("{:?} is not a {}-bit number", token.excerpt(), 8 * size_of::<T>());
        parse_number(token.text).ok_or_else(|| error_message().into())
    }

    fn name(&mut self) -> Result<Name, Reason> {
        let token = self.next()?;
        self.naming.parse_name(token.text).map_err(|error| error.to_string().into())
    }

    fn octets(&mut self) -> Result<Vec<u8>, Reason> {
        let token = self.next()?;
        let mut octets = Vec::with_capacity(token.text.len());
        if !token.quoted && octets::unescaped(token.text).any(|(_, octet)| octet == b'"') {
            return Err("a quote is inside a word; quote the whole string".into());
        }
        octets::unescape(token.text, &mut octets)?;
        Ok(octets)
    }
}

fn parse_number<T: TryFrom<u64>>(text: &[u8]) -> Option<T> {
    let text =
        std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|octet| octet.is_ascii_digit()))?;
    text.parse().ok().and_then(|number: u64| T::try_from(number).ok())
}

/// Parses a duration in zone file syntax: seconds, or numbers with units (`1w2d3h4m5s`).
pub(super) fn parse_duration(text: &[u8]) -> Option<u32> {
    if text.iter().all(u8::is_ascii_digit) {
        return parse_number(text);
    }
    let mut sum = 0_u32;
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
        let count = parse_number::<u32>(count)?;
        sum = sum.checked_add(count.checked_mul(unit)?)?;
        rest = after;
    }
    Some(sum)
}

impl Field {
    /// Parses this field from the next tokens and appends its wire format to `data`.
    pub(super) fn read(self, tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
        match self {
            Field::U8 => data.push(tokens.number()?),
            Field::U16 => data.extend(tokens.number::<u16>()?.to_be_bytes()),
            Field::U32 => data.extend(tokens.number::<u32>()?.to_be_bytes()),
            Field::Seconds => {
                data.extend(parse_next(tokens, "a time, as in 3600 or 1h", parse_duration)?.to_be_bytes())
            }
            Field::Time => data
                .extend(parse_next(tokens, "a time, as in 20380119031407", parse_timestamp)?.to_be_bytes()),
            Field::Type => data.extend(parse_next(tokens, "a type", types::number)?.to_be_bytes()),
            Field::Algorithm => {
                data.push(parse_next(tokens, "an algorithm", |text| parse_mnemonic(&ALGORITHMS, text))?)
            }
            Field::Certificate => {
                let kind =
                    parse_next(tokens, "a certificate type", |text| parse_mnemonic(&CERTIFICATES, text))?;
                data.extend(kind.to_be_bytes());
            }
            Field::Address4 => {
                data.extend(parse_next(tokens, "an IPv4 address", parse_address::<Ipv4Addr>)?.octets())
            }
            Field::Address6 => {
                data.extend(parse_next(tokens, "an IPv6 address", parse_address::<Ipv6Addr>)?.octets())
            }
            Field::Name => data.extend(tokens.name()?.as_wire()),
            Field::Mailbox => {
                let token = tokens.next()?;
                let name = tokens.naming.parse_mailbox(token.text).map_err(|error| error.to_string())?;
                data.extend(name.as_wire());
            }
            Field::Text => push_string(&tokens.octets()?, data)?,
            Field::Texts => return read_strings(tokens, data),
            Field::Value => data.extend(tokens.octets()?),
            Field::Tag => {
                let tag = tokens.octets()?;
                if tag.is_empty() || !tag.iter().all(u8::is_ascii_alphanumeric) {
                    return Err("the tag must be alphanumeric".into());
                }
                push_string(&tag, data)?;
            }
            Field::Hex => {
                let octets = octets::decode_hex(tokens.rest());
                data.extend(require_non_empty(octets, tokens.naming, "hexadecimal digits")?);
            }
            Field::Base64 => {
                let octets = octets::decode_base64(tokens.rest());
                data.extend(require_non_empty(octets, tokens.naming, "Base 64")?);
            }
            Field::Salt => {
                let salt = |text: &[u8]| {
                    if text == b"-" { Some(Vec::new()) } else { octets::decode_hex([text].into_iter()) }
                };
                push_string(&parse_next(tokens, "hexadecimal digits, or '-'", salt)?, data)?;
            }
            Field::Base32 => push_string(&parse_next(tokens, "Base 32", octets::decode_base32)?, data)?,
            Field::Eui(size) => {
                data.extend(parse_next(tokens, "an address, as in 00-00-5e-00-53-2a", |text| {
                    parse_eui(text, size)
                })?)
            }
            Field::Groups => {
                data.extend(parse_next(tokens, "four groups, as in 0014:4fff:ff20:ee64", parse_hex_groups)?)
            }
            Field::Nsap => data.extend(parse_next(tokens, "an address, as in 0x47.0005.80", parse_nsap)?),
            Field::Types => return lists::read_types(tokens, data),
            Field::Services => return lists::read_services(tokens, data),
            Field::Prefixes => return lists::read_prefixes(tokens, data),
            Field::Location => return location::read(tokens, data),
            Field::Relay { key } => return relay::read(tokens, key, data),
            Field::Hip => return relay::read_hip(tokens, data),
            Field::Parameters => return service::read(tokens, data),
        }
        Ok(())
    }

    /// Consumes this field from `data` and appends its text. Returns `None` if the field is malformed.
    pub(super) fn format(self, data: &mut &[u8], text: &mut String) -> Option<()> {
        // An empty list produces no token, so it needs no separator.
        if !text.is_empty() && (!data.is_empty() || self == Field::Value) {
            text.push(' ');
        }
        match self {
            Field::U8 | Field::Algorithm => push_display(text, take::<1>(data)?[0]),
            Field::U16 | Field::Certificate => push_display(text, u16::from_be_bytes(take(data)?)),
            Field::U32 | Field::Seconds | Field::Time => push_display(text, u32::from_be_bytes(take(data)?)),
            Field::Type => text.push_str(&super::type_name(u16::from_be_bytes(take(data)?))),
            Field::Address4 => push_display(text, Ipv4Addr::from(take(data)?)),
            Field::Address6 => push_display(text, Ipv6Addr::from(take(data)?)),
            Field::Name | Field::Mailbox => {
                let (name, rest) = data.split_at_checked(wire_length(data)?)?;
                *data = rest;
                push_display(text, Name::from_wire(name).ok()?);
            }
            Field::Text => octets::quote(take_string(data)?, text),
            Field::Texts => {
                while !data.is_empty() {
                    if text.ends_with('"') {
                        text.push(' ');
                    }
                    octets::quote(take_string(data)?, text);
                }
            }
            Field::Value => octets::quote(std::mem::take(data), text),
            Field::Tag => {
                let tag = take_string(data)?;
                let is_tag = !tag.is_empty() && tag.iter().all(u8::is_ascii_alphanumeric);
                text.push_str(std::str::from_utf8(tag).ok().filter(|_| is_tag)?);
            }
            Field::Hex => octets::hex(std::mem::take(data), DIGITS, text),
            Field::Base64 => octets::base64(std::mem::take(data), text),
            Field::Salt => match take_string(data)? {
                [] => text.push('-'),
                salt => octets::hex(salt, DIGITS, text),
            },
            Field::Base32 => octets::base32(take_string(data)?, text),
            Field::Eui(size) => format_hex_groups(data, size, 1, '-', text)?,
            Field::Groups => format_hex_groups(data, 8, 2, ':', text)?,
            Field::Nsap => {
                text.push_str("0x");
                octets::hex(std::mem::take(data), DIGITS, text);
            }
            Field::Types => lists::format_types(std::mem::take(data), text)?,
            Field::Services => lists::format_services(std::mem::take(data), text)?,
            Field::Prefixes => lists::format_prefixes(std::mem::take(data), text)?,
            Field::Location => location::format(take(data)?, text)?,
            Field::Relay { key } => relay::format(data, key, text)?,
            Field::Hip => relay::format_hip(data, text)?,
            Field::Parameters => service::format(std::mem::take(data), text)?,
        }
        Some(())
    }

    /// Whether every text that [`Field::format`] writes is read back as the same octets.
    pub(super) const fn always_round_trips(self) -> bool {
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

    /// Whether the first release parses the text of `data` to the same octets. Its service parameter parser
    /// accepts only some characters, and it omits the field for an absent IPSECKEY gateway.
    pub(super) fn is_backward_compatible(rtype: u16, data: &[u8]) -> bool {
        match rtype {
            45 => data.get(1).is_some_and(|kind| *kind != 0),
            64 | 65 => service::is_backward_compatible(data),
            _ => true,
        }
    }
}

/// Parses the next token with `parse`. `expected` describes the syntax for the error message.
fn parse_next<'a, T>(
    tokens: &mut TokenReader<'_, 'a>,
    expected: &str,
    parse: impl FnOnce(&'a [u8]) -> Option<T>,
) -> Result<T, Reason> {
    let token = tokens.next()?;
    parse(token.text).ok_or_else(|| format!("{:?} is not {expected}", token.excerpt()).into())
}

/// Rejects an invalid or empty key or digest. Stored data may be empty, because the first release allowed
/// that.
fn require_non_empty(
    octets: Option<Vec<u8>>,
    naming: NameContext<'_>,
    expected: &str,
) -> Result<Vec<u8>, Reason> {
    let is_allowed = |octets: &Vec<u8>| !octets.is_empty() || matches!(naming, NameContext::Stored);
    octets.filter(is_allowed).ok_or_else(|| format!("the last field is not {expected}").into())
}

fn parse_address<A: std::str::FromStr>(text: &[u8]) -> Option<A> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn read_strings(tokens: &mut TokenReader<'_, '_>, data: &mut Vec<u8>) -> Result<(), Reason> {
    tokens.peek().ok_or("the data is empty")?;
    while tokens.peek().is_some() {
        let octets = tokens.octets()?;
        if octets.is_empty() {
            data.push(0);
        }
        for piece in octets.chunks(STRING_BYTES_MAX) {
            push_string(piece, data)?;
        }
    }
    Ok(())
}

/// Appends a length-prefixed string.
fn push_string(octets: &[u8], data: &mut Vec<u8>) -> Result<(), Reason> {
    data.push(u8::try_from(octets.len()).map_err(|_long| "a string of more than 255 octets")?);
    data.extend(octets);
    Ok(())
}

/// Consumes `N` octets from `data`.
fn take<const N: usize>(data: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = data.split_first_chunk::<N>()?;
    *data = rest;
    Some(*head)
}

/// Consumes `count` octets from `data`.
fn take_slice<'a>(data: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (head, rest) = data.split_at_checked(count)?;
    *data = rest;
    Some(head)
}

/// Consumes a length-prefixed string from `data`.
fn take_string<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let [length] = take(data)?;
    take_slice(data, usize::from(length))
}

fn push_display(text: &mut String, value: impl std::fmt::Display) {
    // Writing to a string cannot fail.
    let _infallible = write!(text, "{value}");
}

/// Consumes `size` octets and writes them as hexadecimal groups of `group_size` octets.
fn format_hex_groups(
    data: &mut &[u8],
    size: usize,
    group_size: usize,
    separator: char,
    text: &mut String,
) -> Option<()> {
    for (index, group) in take_slice(data, size)?.chunks(group_size).enumerate() {
        if index > 0 {
            text.push(separator);
        }
        octets::hex(group, b"0123456789abcdef", text);
    }
    Some(())
}

fn parse_eui(text: &[u8], size: usize) -> Option<Vec<u8>> {
    let parts: Vec<&[u8]> = text.split(|&octet| octet == b'-').collect();
    let is_valid = parts.len() == size && parts.iter().all(|part| part.len() == 2);
    octets::decode_hex(parts.into_iter()).filter(|_| is_valid)
}

fn parse_hex_groups(text: &[u8]) -> Option<Vec<u8>> {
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

fn parse_nsap(text: &[u8]) -> Option<Vec<u8>> {
    let digits = text.strip_prefix(b"0x").or_else(|| text.strip_prefix(b"0X"))?;
    octets::decode_hex(digits.split(|&octet| octet == b'.')).filter(|octets| !octets.is_empty())
}

/// Parses `YYYYMMDDHHmmSS` or Unix seconds. Dates wrap around at 32 bits (RFC 4034 §3.1.5).
fn parse_timestamp(text: &[u8]) -> Option<u32> {
    if text.len() != 14 {
        return parse_number(text);
    }
    let part = |from, to| parse_number::<i64>(text.get(from..to)?);
    let year = part(0, 4)?;
    let month = part(4, 6)?;
    let day = part(6, 8)?;
    let hour = part(8, 10)?;
    let minute = part(10, 12)?;
    let second = part(12, 14)?;
    let is_valid =
        (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second <= 60;
    // Count days from 1 March of year 0, so that a leap day is the last day of its year.
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = 365 * year + year.div_euclid(4) - year.div_euclid(100)
        + year.div_euclid(400)
        + (153 * month + 2) / 5
        + day
        - 1;
    let seconds = (days - 719_468) * 86_400 + hour * 3600 + minute * 60 + second;
    u32::try_from(seconds.rem_euclid(1 << 32)).ok().filter(|_| is_valid)
}

/// Parses a mnemonic from `table`, or a number.
fn parse_mnemonic<T: TryFrom<u64> + Copy>(table: &[(&str, T)], text: &[u8]) -> Option<T> {
    let entry = table.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(text));
    entry.map(|(_, number)| *number).or_else(|| parse_number(text))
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

#[cfg(test)]
mod tests {
    use super::parse_duration;

    #[test]
    fn overflowing_duration_is_rejected() {
        assert_eq!(parse_duration(b"4294967294s1s"), Some(u32::MAX));
        assert_eq!(parse_duration(b"4294967295s1s"), None);
        assert_eq!(parse_duration("4294967295w".repeat(8_000).as_bytes()), None);
    }
}
