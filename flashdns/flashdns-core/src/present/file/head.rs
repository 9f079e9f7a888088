//! Parses the TTL, class, type and vendor extensions between a record's owner and its data.

use super::{FileError, syntax_error};
use crate::present::{field::parse_duration, lexer::Token, parse_type, types};
use crate::rtype;

/// A record without its owner.
#[derive(Debug)]
pub(super) struct Head<'w, 'a> {
    pub(super) ttl: Option<u32>,
    pub(super) kind: Kind,
    pub(super) data: &'w [Token<'a>],
}

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Type(u16),
    /// A Windows-specific record for NetBIOS name lookups.
    Wins,
}

/// Parses the fields before the RDATA. TTL and class are optional and may come in either order.
pub(super) fn read<'w, 'a>(line: usize, tokens: &'w [Token<'a>]) -> Result<Head<'w, 'a>, FileError> {
    let mut ttl = None;
    let mut has_class = false;
    for (index, token) in tokens.iter().enumerate() {
        let parsed_ttl = if ttl.is_none() { parse_ttl(*token) } else { None };
        if parsed_ttl.is_some() {
            ttl = parsed_ttl;
        } else if !has_class && let Some(is_in) = is_class_in(*token) {
            if !is_in {
                return Err(syntax_error(
                    line,
                    format!("class {}; only class IN is supported", token.excerpt()),
                ));
            }
            has_class = true;
        } else if !is_age(*token) {
            let data = tokens.get(index + 1..).unwrap_or_default();
            return Ok(Head { ttl, kind: parse_kind(line, *token)?, data });
        }
    }
    Err(syntax_error(line, "a type is missing; expected an optional TTL and class, then a type"))
}

fn parse_ttl(token: Token<'_>) -> Option<u32> {
    token.text.first().filter(|first| first.is_ascii_digit())?;
    parse_duration(token.text)
}

/// Whether the token is class IN. Returns `None` if it is not a class.
fn is_class_in(token: Token<'_>) -> Option<bool> {
    match token.text {
        [b'I' | b'i', b'N' | b'n'] => Some(true),
        [b'C' | b'c', b'H' | b'h' | b'S' | b's'] | [b'H' | b'h', b'S' | b's'] => Some(false),
        text if text.len() > 5 && text[..5].eq_ignore_ascii_case(b"CLASS") => Some(&text[5..] == b"1"),
        _ => None,
    }
}

/// Whether the token is a Windows DNS aging timestamp, such as `[AGE:3633973]`.
fn is_age(token: Token<'_>) -> bool {
    token.text.starts_with(b"[AGE:") && token.text.ends_with(b"]")
}

fn parse_kind(line: usize, token: Token<'_>) -> Result<Kind, FileError> {
    if let Some(rtype) = types::number(token.text).filter(|rtype| rtype::is_data(*rtype)) {
        return Ok(Kind::Type(rtype));
    }
    if ["WINS", "WINS-R", "WINSR"].iter().any(|wins| token.is_keyword(wins)) {
        return Ok(Kind::Wins);
    }
    parse_type(&token.excerpt()).map(Kind::Type).map_err(|error| syntax_error(line, error.to_string()))
}
