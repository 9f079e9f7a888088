//! Resolves relative names, for all record types: one rule for zone files, one for CLI and API input.

use std::borrow::Cow;

use super::octets::{unescape, unescaped};
use crate::{Name, NameError};

/// The source of a text, which determines how its relative names are resolved.
#[derive(Debug, Clone, Copy)]
pub(super) enum NameContext<'a> {
    /// A zone file: every name without a trailing dot is relative to the origin (RFC 1035 §5.1).
    File(&'a Name),
    /// CLI or API input: a single label is relative to the zone. A name that contains a dot is absolute,
    /// because a user who types `mail.example.net` means exactly that name.
    UserInput(&'a Name),
    /// The metadata store: all names are absolute.
    Stored,
}

impl NameContext<'_> {
    /// Reads a name; `@` is the origin.
    pub(super) fn parse_name(self, text: &[u8]) -> Result<Name, NameError> {
        let text = to_str_lossy(text);
        match self {
            NameContext::File(origin) => Name::parse_in(&text, origin),
            NameContext::Stored => Name::parse(&text),
            NameContext::UserInput(_) if has_dot(&text) => Name::parse(&text),
            NameContext::UserInput(zone) => Name::parse_in(&text, zone),
        }
    }

    /// Parses a mailbox, given as a name or as an email address. The local part becomes the first label (RFC
    /// 1035 §8).
    pub(super) fn parse_mailbox(self, text: &[u8]) -> Result<Name, NameError> {
        match find_at_sign(text) {
            Some(offset) if offset > 0 && offset + 1 < text.len() && !matches!(self, NameContext::Stored) => {
                parse_email_address(text, offset)
            }
            _ => self.parse_name(text),
        }
    }
}

fn to_str_lossy(text: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(text)
}

/// Returns the offset of the last unescaped `@`.
fn find_at_sign(text: &[u8]) -> Option<usize> {
    unescaped(text).filter(|&(_, octet)| octet == b'@').last().map(|(offset, _)| offset)
}

fn has_dot(text: &str) -> bool {
    unescaped(text.as_bytes()).any(|(_, octet)| octet == b'.')
}

fn parse_email_address(text: &[u8], offset: usize) -> Result<Name, NameError> {
    let (local, domain) = text.split_at(offset);
    let input = || to_str_lossy(text).into_owned();
    let mut label = Vec::with_capacity(local.len());
    unescape(local, &mut label).map_err(|_reason| NameError::Escape { text: input() })?;
    let domain = Name::parse(&to_str_lossy(&domain[1..]))?;
    let length = u8::try_from(label.len()).ok().filter(|length| *length <= 63);
    let length = length.ok_or_else(|| NameError::LongLabel { text: input(), found: label.len() })?;
    let wire = [&[length], &label[..], domain.as_wire()].concat();
    Name::from_wire(&wire).map_err(|_long| NameError::LongName { text: input(), found: wire.len() })
}

/// Parses a name from CLI or API input. `@` is `zone`, a single label is relative to `zone`, and a name that
/// contains a dot is absolute, with or without the trailing dot.
///
/// # Errors
/// Same as [`Name::parse`].
pub fn typed_name(text: &str, zone: &Name) -> Result<Name, NameError> {
    NameContext::UserInput(zone).parse_name(text.as_bytes())
}

/// Like [`typed_name`], but also accepts an email address: `admin@example.org` becomes `admin.example.org.`.
///
/// # Errors
/// Same as [`Name::parse`].
pub fn typed_mailbox(text: &str, zone: &Name) -> Result<Name, NameError> {
    NameContext::UserInput(zone).parse_mailbox(text.as_bytes())
}

/// Parses a record owner from CLI or API input. A name without a trailing dot is absolute only if it is
/// within `zone`: in `example.org`, `www.example.org` is absolute and `_sip._tcp` is relative.
///
/// # Errors
/// Same as [`Name::parse`].
pub fn typed_owner(text: &str, zone: &Name) -> Result<Name, NameError> {
    let absolute = Name::parse(text).ok().filter(|name| has_dot(text) && name.is_within(zone));
    absolute.map_or_else(|| Name::parse_in(text, zone), Ok)
}
