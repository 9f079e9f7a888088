//! Resolves relative names, for all record types: one rule for zone files, one for CLI and API input.

use std::borrow::Cow;

use super::octets::{unescape, unescaped};
use crate::{Name, NameError};

/// Where a text comes from, which decides how its names are completed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Naming<'a> {
    /// A zone file: everything without a final dot is below the origin (RFC 1035 §5.1).
    File(&'a Name),
    /// A command line or a call: a single label is below the zone; a name with dots inside is whole, since whoever
    /// types `mail.example.net` means that name.
    Typed(&'a Name),
    /// The store: names are whole.
    Stored,
}

impl Naming<'_> {
    /// Reads a name; `@` is the origin.
    pub(super) fn name(self, text: &[u8]) -> Result<Name, NameError> {
        let text = shown(text);
        match self {
            Naming::File(origin) => Name::parse_in(&text, origin),
            Naming::Stored => Name::parse(&text),
            Naming::Typed(_) if has_dot(&text) => Name::parse(&text),
            Naming::Typed(zone) => Name::parse_in(&text, zone),
        }
    }

    /// Reads a mailbox: a name, or an address, whose part before the `@` is the first label (RFC 1035 §8).
    pub(super) fn mailbox(self, text: &[u8]) -> Result<Name, NameError> {
        match at_sign(text) {
            Some(at) if at > 0 && at + 1 < text.len() && !matches!(self, Naming::Stored) => address(text, at),
            _ => self.name(text),
        }
    }
}

fn shown(text: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(text)
}

/// Where the last `@` is that is no escape.
fn at_sign(text: &[u8]) -> Option<usize> {
    unescaped(text).filter(|&(_, octet)| octet == b'@').last().map(|(at, _)| at)
}

fn has_dot(text: &str) -> bool {
    unescaped(text.as_bytes()).any(|(_, octet)| octet == b'.')
}

fn address(text: &[u8], at: usize) -> Result<Name, NameError> {
    let (local, domain) = text.split_at(at);
    let whole = || shown(text).into_owned();
    let mut label = Vec::with_capacity(local.len());
    unescape(local, &mut label).map_err(|_reason| NameError::Escape { text: whole() })?;
    let domain = Name::parse(&shown(&domain[1..]))?;
    let length = u8::try_from(label.len()).ok().filter(|length| *length <= 63);
    let length = length.ok_or_else(|| NameError::LongLabel { text: whole(), found: label.len() })?;
    let wire = [&[length], &label[..], domain.as_wire()].concat();
    Name::from_wire(&wire).map_err(|_long| NameError::LongName { text: whole(), found: wire.len() })
}

/// A name as a person or a program types it: `@` is `zone`, a single label is below it, and a name with dots inside
/// is whole, with or without the final one.
///
/// # Errors
/// As [`Name::parse`].
pub fn typed_name(text: &str, zone: &Name) -> Result<Name, NameError> {
    Naming::Typed(zone).name(text.as_bytes())
}

/// A mailbox as a person types it: `admin@example.org` is `admin.example.org.`; else as [`typed_name`].
///
/// # Errors
/// As [`Name::parse`].
pub fn typed_mailbox(text: &str, zone: &Name) -> Result<Name, NameError> {
    Naming::Typed(zone).mailbox(text.as_bytes())
}

/// The owner of a record of `zone` as a person types it. Records are inside their zone, so what is not, is below it:
/// `www.example.org` is whole in `example.org`, and `_sip._tcp` is relative.
///
/// # Errors
/// As [`Name::parse`].
pub fn typed_owner(text: &str, zone: &Name) -> Result<Name, NameError> {
    let whole = Name::parse(text).ok().filter(|name| has_dot(text) && name.is_within(zone));
    whole.map_or_else(|| Name::parse_in(text, zone), Ok)
}
