//! The data of one record: text to octets and back.
//!
//! There are three texts. What a person or a program types is read by [`parse_data`]; what is shown to them is
//! written by [`data_text`]; what is kept in the metadata store is written by [`stored_text`], in a form that every
//! release reads, since name servers of two releases follow one store during an upgrade, and read by [`parse_stored`],
//! which takes whatever any release has stored.

use super::{
    field::{Field, Reason, Words},
    lexer::{Token, words},
    naming::Naming,
    octets, type_name, types,
};
use crate::{Name, rdata::is_well_formed, rtype};

/// Octets of one record's text: more than the largest data takes with every octet escaped.
pub const DATA_TEXT_BYTES_MAX: usize = 5 * 65_535;

/// How much of a text an error shows.
const SHOWN_CHARS: usize = 80;

/// What begins the form for unknown types (RFC 3597 §5).
const GENERIC: &str = "\\#";

/// Why a text is not the data of its type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rtype} data {text:?}: {reason}; expected {accepted}")]
pub struct DataError {
    /// The type's name.
    pub rtype: String,
    /// The text, cut short.
    pub text: String,
    /// What is wrong with it.
    pub reason: Reason,
    /// What would be right.
    pub accepted: &'static str,
}

/// What the data of a type looks like.
pub(super) const fn accepted(rtype: u16) -> &'static str {
    match rtype {
        rtype::A => "an IPv4 address, as in 192.0.2.1",
        rtype::AAAA => "an IPv6 address, as in 2001:db8::1",
        rtype::NS | rtype::CNAME | rtype::PTR | rtype::DNAME => "a name, as in host.example.org.",
        rtype::MX => "preference and host, as in 10 mail.example.org.",
        rtype::TXT => "plain text or quoted strings, as in \"v=spf1 -all\"",
        rtype::SRV => "priority, weight, port and host, as in 0 5 443 web.example.org.",
        rtype::CAA => "flags, tag and value, as in 0 issue \"ca.example.net\"",
        rtype::DS => "key tag, algorithm, digest type and digest in hex, as in 12345 13 2 49fd46e6...",
        // LOC.
        29 => "coordinates, as in 52 22 23.000 N 4 53 32.000 E -2.00m",
        rtype::SOA => "server, mailbox, serial, and refresh, retry, expire and minimum in seconds",
        _ => "the type's presentation form, or \\# LENGTH HEX (RFC 3597)",
    }
}

/// The data that a person or a program means by `text`, uncompressed.
///
/// A name without a final dot is whole if it has dots inside, and a label of `zone` if not. Text that does not begin
/// with a quote is one string, spaces and all; strings of more than 255 octets are cut.
///
/// # Errors
/// [`DataError`].
pub fn parse_data(rtype: u16, text: &str, zone: &Name) -> Result<Box<[u8]>, DataError> {
    parse(rtype, text, Naming::Typed(zone))
}

/// The data that the store has as `text`.
///
/// # Errors
/// [`DataError`]; no release stores such a text.
pub fn parse_stored(rtype: u16, text: &str) -> Result<Box<[u8]>, DataError> {
    // The first release wrote these into some texts as they are. Of a person they are a mistake.
    let escaped = text.contains(['\u{7f}', '\u{a0}']);
    let escaped = escaped.then(|| text.replace('\u{7f}', "\\127").replace('\u{a0}', "\\194\\160"));
    parse(rtype, escaped.as_deref().unwrap_or(text), Naming::Stored)
}

fn parse(rtype: u16, text: &str, naming: Naming<'_>) -> Result<Box<[u8]>, DataError> {
    let parsed = typed_words(rtype, text).and_then(|words| read(rtype, &words, naming));
    parsed.map(Vec::into_boxed_slice).map_err(|reason| DataError {
        rtype: type_name(rtype),
        text: text.chars().take(SHOWN_CHARS).collect(),
        reason,
        accepted: accepted(rtype),
    })
}

/// How many words come before text that goes on up to the end, whatever is in it.
const fn words_before_text(rtype: u16) -> Option<usize> {
    match rtype {
        // TXT, NINFO, SPF, AVC.
        rtype::TXT | 56 | 99 | 258 => Some(0),
        // URI, CAA.
        256 | rtype::CAA => Some(2),
        _ => None,
    }
}

/// The words of a text that was typed: a shell takes off the quotes that a person puts around a text.
fn typed_words(rtype: u16, text: &str) -> Result<Vec<Token<'_>>, Reason> {
    if text.len() > DATA_TEXT_BYTES_MAX {
        return Err("the text is too long".into());
    }
    let text = trimmed(text);
    let Some(before) = words_before_text(rtype).filter(|_| !text.starts_with(GENERIC)) else {
        return Ok(words(text.as_bytes())?);
    };
    let mut free = text;
    for _ in 0..before {
        free = free.split_once([' ', '\t']).map_or("", |(_, rest)| rest.trim_start_matches([' ', '\t']));
    }
    if free.starts_with('"') || free.is_empty() {
        return Ok(words(text.as_bytes())?);
    }
    check_free(free)?;
    let mut all = words(&text.as_bytes()[..text.len() - free.len()])?;
    all.push(Token { text: free.as_bytes(), quoted: true });
    Ok(all)
}

/// The text without blanks around it, but for one that a backslash makes a part of it.
fn trimmed(text: &str) -> &str {
    const BLANKS: [char; 2] = [' ', '\t'];
    let text = text.trim_start_matches(BLANKS);
    let bare = text.trim_end_matches(BLANKS);
    let backslashes = bare.len() - bare.trim_end_matches('\\').len();
    text.get(..bare.len() + backslashes % 2).unwrap_or(bare)
}

/// Refuses what would not be published as it was typed.
fn check_free(text: &str) -> Result<(), &'static str> {
    if text.contains(|character: char| character.is_control() && character != '\t') {
        return Err("control characters have to be written as \\DDD");
    }
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('\\') {
        if after.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Err("a backslash is written as \\\\");
        }
        let escaped = after.chars().next().map_or(0, char::len_utf8);
        rest = &after[escaped..];
    }
    Ok(())
}

/// The data that `words` are the presentation form of.
pub(super) fn read(rtype: u16, words: &[Token<'_>], naming: Naming<'_>) -> Result<Vec<u8>, Reason> {
    let fields = types::fields(rtype);
    let mut data = Vec::with_capacity(32);
    match words {
        [] if !matches!(naming, Naming::Stored) => return Err("the data is empty".into()),
        [first, rest @ ..] if first.is(GENERIC) => {
            data = generic_octets(rest).ok_or("expected \\# LENGTH HEX, with LENGTH octets")?;
        }
        _ if fields.is_empty() => return Err("this type supports only the generic form (RFC 3597)".into()),
        _ => {
            let mut words = Words::new(words, naming);
            for field in fields {
                field.read(&mut words, &mut data)?;
            }
            if let Some(left) = words.peek() {
                return Err(format!("unexpected trailing field {:?}", left.shown()).into());
            }
        }
    }
    check(rtype, &data)?;
    Ok(data)
}

fn generic_octets(words: &[Token<'_>]) -> Option<Vec<u8>> {
    let (length, hex) = words.split_first()?;
    let length: usize = std::str::from_utf8(length.text).ok()?.parse().ok()?;
    octets::unhex(hex.iter().map(|word| word.text)).filter(|octets| octets.len() == length)
}

/// Whether `data` is data of its type: uncompressed, complete, nothing behind it.
pub(super) fn check(rtype: u16, data: &[u8]) -> Result<(), &'static str> {
    const WRONG: &str = "invalid data for this type";
    if data.len() > usize::from(u16::MAX) {
        return Err("more than 65,535 octets");
    }
    let is_simple = matches!(rtype, rtype::A | rtype::AAAA);
    // What the first release took as it came may be in any zone.
    let is_right = is_simple || !types::is_known_to_all(rtype) || fields_text(rtype, data).is_some();
    if is_right && is_well_formed(rtype, data) { Ok(()) } else { Err(WRONG) }
}

/// The text of each part in a row; `None` when the octets are not made of these parts.
fn fields_text(rtype: u16, data: &[u8]) -> Option<String> {
    let mut text = String::with_capacity(data.len() + 16);
    let mut rest = data;
    for field in types::fields(rtype) {
        field.show(&mut rest, &mut text)?;
    }
    rest.is_empty().then_some(text)
}

/// The presentation form of `data`, on one line, names absolute.
///
/// [`parse_data`] makes the same octets of it. Data that is not well-formed, or that its type's form cannot
/// express, is written in the form for unknown types.
pub fn data_text(rtype: u16, data: &[u8]) -> String {
    let text = fields_text(rtype, data).filter(|text| !text.is_empty());
    let is_same = |text: &String| {
        let again = words(text.as_bytes()).map_err(Reason::from);
        let again = again.and_then(|words| read(rtype, &words, Naming::File(&Name::root())));
        again.is_ok_and(|again| again == data)
    };
    let is_plain = types::fields(rtype).iter().all(|field| field.is_plain());
    text.filter(|text| is_plain || is_same(text)).unwrap_or_else(|| generic(data))
}

/// The text of `data` that every release reads as the same octets.
pub fn stored_text(rtype: u16, data: &[u8]) -> String {
    if types::is_known_to_all(rtype) && Field::is_read_by_all(rtype, data) {
        data_text(rtype, data)
    } else {
        generic(data)
    }
}

/// Whether data of this type has names in it.
pub(crate) fn has_names(rtype: u16) -> bool {
    types::fields(rtype).iter().any(|field| matches!(field, Field::Name | Field::Mailbox))
}

/// The names in `data`, in their order; of data that is none of its type, those before what is wrong.
pub(crate) fn names(rtype: u16, data: &[u8]) -> Vec<Name> {
    let (mut names, mut rest, mut skipped) = (Vec::new(), data, String::new());
    for field in types::fields(rtype) {
        let before = rest;
        if field.show(&mut rest, &mut skipped).is_none() {
            break;
        }
        if matches!(field, Field::Name | Field::Mailbox) {
            let (name, _) = before.split_at(before.len() - rest.len());
            names.extend(Name::from_wire(name));
        }
    }
    names
}

/// The form for unknown types (RFC 3597 §5).
fn generic(data: &[u8]) -> String {
    let mut text = format!("{GENERIC} {}", data.len());
    if !data.is_empty() {
        text.push(' ');
    }
    octets::hex(data, b"0123456789abcdef", &mut text);
    text
}
