//! Converts the RDATA of one record between text and wire format.
//!
//! There are three text forms. [`parse_data`] parses user input, and [`data_text`] formats data for display.
//! [`stored_text`] formats data for the metadata store in a form that every release can parse, because name
//! servers of two releases share one store during an upgrade. [`parse_stored`] accepts anything that any
//! release has stored.

use super::{
    field::{Field, Reason, TokenReader},
    lexer::{Token, tokenize},
    octets,
    relative_names::NameContext,
    type_name, types,
};
use crate::{Name, rdata::is_well_formed, rtype};

/// Maximum length of one record's text. It exceeds the largest RDATA with every octet escaped.
pub const DATA_TEXT_BYTES_MAX: usize = 5 * 65_535;

/// Maximum number of input characters quoted in an error.
const EXCERPT_CHARS_MAX: usize = 80;

/// The prefix of the generic RDATA form (RFC 3597 §5).
const GENERIC: &str = "\\#";

/// An error from parsing RDATA.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rtype} data {text:?}: {reason}; expected {accepted}")]
pub struct DataError {
    /// The type's name.
    pub rtype: String,
    /// The input, truncated.
    pub text: String,
    /// The reason why the input is invalid.
    pub reason: Reason,
    /// A description of the expected syntax.
    pub accepted: &'static str,
}

/// Describes the RDATA syntax of a type, for error messages.
pub(super) const fn expected_syntax(rtype: u16) -> &'static str {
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

/// Parses user input into uncompressed RDATA.
///
/// A name without a trailing dot is absolute if it contains a dot, and otherwise relative to `zone`. Text
/// that does not start with a quote is a single string, including its spaces. Strings longer than 255 octets
/// are split.
///
/// # Errors
/// If `text` is not valid for `rtype`.
pub fn parse_data(rtype: u16, text: &str, zone: &Name) -> Result<Box<[u8]>, DataError> {
    parse(rtype, text, NameContext::UserInput(zone))
}

/// Parses RDATA text from the metadata store.
///
/// # Errors
/// If `text` is not valid for `rtype`. No release stores such text.
pub fn parse_stored(rtype: u16, text: &str) -> Result<Box<[u8]>, DataError> {
    // The first release stored these characters unescaped in some records. In user input they are a mistake.
    let needs_escaping = text.contains(['\u{7f}', '\u{a0}']);
    let escaped = needs_escaping.then(|| text.replace('\u{7f}', "\\127").replace('\u{a0}', "\\194\\160"));
    parse(rtype, escaped.as_deref().unwrap_or(text), NameContext::Stored)
}

fn parse(rtype: u16, text: &str, naming: NameContext<'_>) -> Result<Box<[u8]>, DataError> {
    let parsed = tokenize_input(rtype, text).and_then(|tokens| read(rtype, &tokens, naming));
    parsed.map(Vec::into_boxed_slice).map_err(|reason| DataError {
        rtype: type_name(rtype),
        text: text.chars().take(EXCERPT_CHARS_MAX).collect(),
        reason,
        accepted: expected_syntax(rtype),
    })
}

/// For types that end in free text, returns the number of fields before that text.
const fn fields_before_text(rtype: u16) -> Option<usize> {
    match rtype {
        // TXT, NINFO, SPF, AVC.
        rtype::TXT | 56 | 99 | 258 => Some(0),
        // URI, CAA.
        256 | rtype::CAA => Some(2),
        _ => None,
    }
}

/// Tokenizes user input. Free text may be unquoted, because a shell strips the quotes that the user typed.
fn tokenize_input(rtype: u16, text: &str) -> Result<Vec<Token<'_>>, Reason> {
    if text.len() > DATA_TEXT_BYTES_MAX {
        return Err("the text is too long".into());
    }
    let text = trim_blanks(text);
    let Some(leading_fields) = fields_before_text(rtype).filter(|_| !text.starts_with(GENERIC)) else {
        return Ok(tokenize(text.as_bytes())?);
    };
    let mut free_text = text;
    for _ in 0..leading_fields {
        free_text =
            free_text.split_once([' ', '\t']).map_or("", |(_, rest)| rest.trim_start_matches([' ', '\t']));
    }
    if free_text.starts_with('"') || free_text.is_empty() {
        return Ok(tokenize(text.as_bytes())?);
    }
    check_free_text(free_text)?;
    let mut tokens = tokenize(&text.as_bytes()[..text.len() - free_text.len()])?;
    tokens.push(Token { text: free_text.as_bytes(), quoted: true });
    Ok(tokens)
}

/// Trims surrounding spaces and tabs, but keeps a trailing one that is escaped with a backslash.
fn trim_blanks(text: &str) -> &str {
    const BLANKS: [char; 2] = [' ', '\t'];
    let text = text.trim_start_matches(BLANKS);
    let bare = text.trim_end_matches(BLANKS);
    let backslashes = bare.len() - bare.trim_end_matches('\\').len();
    text.get(..bare.len() + backslashes % 2).unwrap_or(bare)
}

/// Rejects free text that would not be published exactly as entered.
fn check_free_text(text: &str) -> Result<(), &'static str> {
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

/// Parses presentation-format tokens into RDATA.
pub(super) fn read(rtype: u16, tokens: &[Token<'_>], naming: NameContext<'_>) -> Result<Vec<u8>, Reason> {
    let fields = types::fields(rtype);
    let mut data = Vec::with_capacity(32);
    match tokens {
        [] if !matches!(naming, NameContext::Stored) => return Err("the data is empty".into()),
        [first, rest @ ..] if first.is_keyword(GENERIC) => {
            data = generic_octets(rest).ok_or("expected \\# LENGTH HEX, with LENGTH octets")?;
        }
        _ if fields.is_empty() => return Err("this type supports only the generic form (RFC 3597)".into()),
        _ => {
            let mut tokens = TokenReader::new(tokens, naming);
            for field in fields {
                field.read(&mut tokens, &mut data)?;
            }
            if let Some(trailing) = tokens.peek() {
                return Err(format!("unexpected trailing field {:?}", trailing.excerpt()).into());
            }
        }
    }
    check(rtype, &data)?;
    Ok(data)
}

fn generic_octets(tokens: &[Token<'_>]) -> Option<Vec<u8>> {
    let (length, hex) = tokens.split_first()?;
    let length: usize = std::str::from_utf8(length.text).ok()?.parse().ok()?;
    octets::decode_hex(hex.iter().map(|token| token.text)).filter(|octets| octets.len() == length)
}

/// Checks that `data` is valid RDATA for `rtype`: uncompressed, complete and without trailing bytes.
pub(super) fn check(rtype: u16, data: &[u8]) -> Result<(), &'static str> {
    const INVALID: &str = "invalid data for this type";
    if data.len() > usize::from(u16::MAX) {
        return Err("more than 65,535 octets");
    }
    let is_simple = matches!(rtype, rtype::A | rtype::AAAA);
    // The first release did not validate types that it did not know, so zones may hold arbitrary data for
    // them.
    let is_valid =
        is_simple || !types::is_known_to_first_release(rtype) || fields_text(rtype, data).is_some();
    if is_valid && is_well_formed(rtype, data) { Ok(()) } else { Err(INVALID) }
}

/// Formats each field in turn. Returns `None` if `data` does not match the type's fields.
fn fields_text(rtype: u16, data: &[u8]) -> Option<String> {
    let mut text = String::with_capacity(data.len() + 16);
    let mut rest = data;
    for field in types::fields(rtype) {
        field.format(&mut rest, &mut text)?;
    }
    rest.is_empty().then_some(text)
}

/// Formats `data` on one line, with absolute names.
///
/// [`parse_data`] parses the result back to the same octets. Data that is malformed, or that its type's
/// syntax cannot express, is written in the generic form (RFC 3597).
pub fn data_text(rtype: u16, data: &[u8]) -> String {
    let text = fields_text(rtype, data).filter(|text| !text.is_empty());
    let round_trips = |text: &String| {
        let reparsed = tokenize(text.as_bytes())
            .map_err(Reason::from)
            .and_then(|tokens| read(rtype, &tokens, NameContext::File(&Name::root())));
        reparsed.is_ok_and(|octets| octets == data)
    };
    let always_round_trips = types::fields(rtype).iter().all(|field| field.always_round_trips());
    text.filter(|text| always_round_trips || round_trips(text)).unwrap_or_else(|| generic_text(data))
}

/// Formats `data` for the metadata store, so that every release parses it to the same octets.
pub fn stored_text(rtype: u16, data: &[u8]) -> String {
    if types::is_known_to_first_release(rtype) && Field::is_backward_compatible(rtype, data) {
        data_text(rtype, data)
    } else {
        generic_text(data)
    }
}

/// Whether data of this type has names in it.
pub(crate) fn has_names(rtype: u16) -> bool {
    types::fields(rtype).iter().any(|field| matches!(field, Field::Name | Field::Mailbox))
}

/// Returns the domain names in `data`, in order, up to the first malformed field.
pub(crate) fn names(rtype: u16, data: &[u8]) -> Vec<Name> {
    let mut names = Vec::new();
    let mut rest = data;
    let mut discarded_text = String::new();
    for field in types::fields(rtype) {
        let field_start = rest;
        if field.format(&mut rest, &mut discarded_text).is_none() {
            break;
        }
        if matches!(field, Field::Name | Field::Mailbox) {
            let (name, _) = field_start.split_at(field_start.len() - rest.len());
            names.extend(Name::from_wire(name));
        }
    }
    names
}

/// Formats `data` in the generic form (RFC 3597 §5).
fn generic_text(data: &[u8]) -> String {
    let mut text = format!("{GENERIC} {}", data.len());
    if !data.is_empty() {
        text.push(' ');
    }
    octets::hex(data, b"0123456789abcdef", &mut text);
    text
}
