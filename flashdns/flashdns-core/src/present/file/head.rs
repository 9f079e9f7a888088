//! Parses the TTL, class, type and vendor extensions between a record's owner and its data.

use super::{FileError, wrong};
use crate::present::{field::seconds, lexer::Token, parse_type, types};
use crate::rtype;

/// A record without its owner.
#[derive(Debug)]
pub(super) struct Head<'w, 'a> {
    pub(super) ttl: Option<u32>,
    pub(super) kind: Kind,
    pub(super) data: &'w [Token<'a>],
}

/// What a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Type(u16),
    /// How a Windows server looks up names of NetBIOS; nobody else can.
    Wins,
}

/// TTL and class come in either order, and both may be missing.
pub(super) fn read<'w, 'a>(line: usize, words: &'w [Token<'a>]) -> Result<Head<'w, 'a>, FileError> {
    let (mut ttl, mut has_class) = (None, false);
    for (at, word) in words.iter().enumerate() {
        let own = if ttl.is_none() { time(*word) } else { None };
        if own.is_some() {
            ttl = own;
        } else if !has_class && let Some(is_in) = class(*word) {
            if !is_in {
                return Err(wrong(line, format!("class {}; only class IN is supported", word.shown())));
            }
            has_class = true;
        } else if !is_age(*word) {
            let data = words.get(at + 1..).unwrap_or_default();
            return Ok(Head { ttl, kind: kind(line, *word)?, data });
        }
    }
    Err(wrong(line, "a type is missing; expected an optional TTL and class, then a type"))
}

fn time(word: Token<'_>) -> Option<u32> {
    word.text.first().filter(|first| first.is_ascii_digit())?;
    seconds(word.text)
}

/// Whether it is the class IN; `None`: no class.
fn class(word: Token<'_>) -> Option<bool> {
    match word.text {
        [b'I' | b'i', b'N' | b'n'] => Some(true),
        [b'C' | b'c', b'H' | b'h' | b'S' | b's'] | [b'H' | b'h', b'S' | b's'] => Some(false),
        text if text.len() > 5 && text[..5].eq_ignore_ascii_case(b"CLASS") => Some(&text[5..] == b"1"),
        _ => None,
    }
}

/// When a Windows server last heard of the record's host: `[AGE:3633973]`.
fn is_age(word: Token<'_>) -> bool {
    word.text.starts_with(b"[AGE:") && word.text.ends_with(b"]")
}

fn kind(line: usize, word: Token<'_>) -> Result<Kind, FileError> {
    if let Some(rtype) = types::number(word.text).filter(|rtype| rtype::is_data(*rtype)) {
        return Ok(Kind::Type(rtype));
    }
    if ["WINS", "WINS-R", "WINSR"].iter().any(|wins| word.is(wins)) {
        return Ok(Kind::Wins);
    }
    parse_type(&word.shown()).map(Kind::Type).map_err(|error| wrong(line, error.to_string()))
}
