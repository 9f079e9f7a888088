//! Case-preserving domain names in wire format (RFC 1035 §3.1).
//!
//! Equality, ordering and hashing ignore ASCII case (RFC 4343), and the ordering is canonical (RFC 4034
//! §6.1). Names are always displayed as absolute. IDNA is not supported: non-ASCII characters are rejected
//! with a hint.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    str::FromStr,
};

/// Maximum length of a label (RFC 1035 §2.3.4).
pub(crate) const LABEL_BYTES_MAX: usize = 63;
/// Maximum length of a name in wire format, including the root label (RFC 1035 §2.3.4).
pub(crate) const NAME_BYTES_MAX: usize = 255;
/// Maximum number of labels, excluding the root. Each label takes at least two octets.
pub(crate) const LABELS_MAX: usize = 127;

/// An absolute domain name.
#[derive(Clone)]
pub struct Name(Box<[u8]>);

/// An error from parsing a domain name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The input is empty.
    #[error("empty name; the root is \".\"")]
    Empty,
    /// Two dots in a row, or one at the start.
    #[error("{text:?} has an empty label")]
    EmptyLabel {
        /// The name as given.
        text: String,
    },
    /// More than 63 octets between two dots.
    #[error("{text:?} has a label of {found} octets; at most 63 are allowed")]
    LongLabel {
        /// The name as given.
        text: String,
        /// Length of the label in octets.
        found: usize,
    },
    /// The name is longer than 255 octets.
    #[error("{text:?} takes {found} octets in wire form; at most 255 are allowed")]
    LongName {
        /// The name as given, truncated.
        text: String,
        /// Length in wire format.
        found: usize,
    },
    /// A backslash that is not followed by a character or a decimal octet.
    #[error("{text:?} has a bad escape; write \\. or \\DDD with DDD at most 255")]
    Escape {
        /// The name as given.
        text: String,
    },
    /// An unescaped space, control character, quote, parenthesis or semicolon.
    #[error("{text:?} has {found:?}, which must be written as an escape (\\DDD)")]
    Character {
        /// The name as given.
        text: String,
        /// The first such character.
        found: char,
    },
    /// A non-ASCII character.
    #[error("{text:?} has {found:?}; write internationalized names in their ASCII form (xn--…)")]
    NotAscii {
        /// The name as given.
        text: String,
        /// The first such character.
        found: char,
    },
    /// Bytes that are not a well-formed uncompressed name.
    #[error("not a name in wire form")]
    Wire,
}

/// Splits a wire-format name into its first label and the rest. Returns `None` for the root or truncated
/// input.
pub(crate) fn split_first(wire: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = wire.split_first()?;
    if length == 0 { None } else { rest.split_at_checked(usize::from(length)) }
}

/// Returns the length of the uncompressed name at the start of `bytes`, or `None` if it is malformed.
pub(crate) fn wire_length(bytes: &[u8]) -> Option<usize> {
    let mut offset = 0;
    for _ in 0..=LABELS_MAX {
        let length = usize::from(*bytes.get(offset)?);
        offset += 1 + length;
        if length > LABEL_BYTES_MAX || offset > NAME_BYTES_MAX || offset > bytes.len() {
            return None;
        }
        if length == 0 {
            return Some(offset);
        }
    }
    None
}

impl Name {
    /// The root.
    pub fn root() -> Name {
        Name(Box::new([0]))
    }

    /// Parses a name in uncompressed wire format.
    ///
    /// # Errors
    /// [`NameError::Wire`] if `wire` is malformed or has trailing bytes.
    pub fn from_wire(wire: &[u8]) -> Result<Name, NameError> {
        match wire_length(wire) {
            Some(length) if length == wire.len() => Ok(Name(wire.into())),
            _ => Err(NameError::Wire),
        }
    }

    /// Parses an absolute name. The trailing dot is optional.
    ///
    /// # Errors
    /// If the name or a label is empty or too long, or the text has an invalid character or escape.
    pub fn parse(text: &str) -> Result<Name, NameError> {
        Name::parse_in(text, &Name::root())
    }

    /// Parses a name as in a zone file: it is absolute with a trailing dot and otherwise relative to
    /// `origin`. `@` is the origin.
    ///
    /// # Errors
    /// Same as [`Name::parse`].
    pub fn parse_in(text: &str, origin: &Name) -> Result<Name, NameError> {
        match text {
            "" => Err(NameError::Empty),
            "." => Ok(Name::root()),
            "@" => Ok(origin.clone()),
            _ => parse(text, origin),
        }
    }

    /// Returns a sort key whose byte order is the canonical name order (RFC 4034 §6.1).
    pub(crate) fn canonical_key(&self) -> Vec<u8> {
        let starts = LabelOffsets::from_wire(&self.0);
        let mut key = Vec::with_capacity(self.0.len() + 4);
        for label in starts.rightmost_first(&self.0) {
            for octet in label {
                match octet {
                    // Escape 0 and 1, because 0 terminates a label and must sort first.
                    0 | 1 => key.extend([1, octet + 1]),
                    _ => key.push(octet.to_ascii_lowercase()),
                }
            }
            key.push(0);
        }
        key
    }

    /// The uncompressed wire format, in its original case.
    pub fn as_wire(&self) -> &[u8] {
        &self.0
    }

    /// The same name in lower case.
    #[must_use]
    pub fn to_lowercase(&self) -> Name {
        // Length octets are at most 63, which is below 'A', so lowercasing leaves them unchanged.
        Name(self.0.to_ascii_lowercase().into())
    }

    /// Whether this is the root.
    pub fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// Labels without the root, the leftmost first.
    pub fn labels(&self) -> Labels<'_> {
        Labels(&self.0)
    }

    /// Number of labels without the root.
    pub fn depth(&self) -> usize {
        self.labels().count()
    }

    /// The name without its first label; `None` for the root.
    pub fn parent(&self) -> Option<Name> {
        split_first(&self.0).map(|(_, rest)| Name(rest.into()))
    }

    /// Whether this is `other` or below it.
    pub fn is_within(&self, other: &Name) -> bool {
        let Some(extra) = self.0.len().checked_sub(other.0.len()) else { return false };
        let suffixes =
            std::iter::successors(Some(&self.0[..]), |rest| split_first(rest).map(|(_, rest)| rest));
        self.0[extra..].eq_ignore_ascii_case(&other.0)
            && suffixes.take_while(|rest| rest.len() >= other.0.len()).any(|rest| rest.len() == other.0.len())
    }

    /// Whether the first label is `*` (RFC 4592).
    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with(b"\x01*")
    }
}

/// Iterator over the labels of a name.
#[derive(Debug, Clone)]
pub struct Labels<'a>(&'a [u8]);

impl<'a> Iterator for Labels<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (label, rest) = split_first(self.0)?;
        self.0 = rest;
        Some(label)
    }
}

/// Reads one possibly escaped octet of presentation form.
fn read_octet(text: &str, rest: &mut std::str::Chars<'_>, first: char) -> Result<u8, NameError> {
    if first != '\\' {
        return unescaped_octet(text, first);
    }
    let escape = || NameError::Escape { text: text.to_owned() };
    let next = rest.next().ok_or_else(escape)?;
    let Some(digit) = next.to_digit(10) else {
        let is_printable = |octet: &u8| octet.is_ascii_graphic() || *octet == b' ';
        return u8::try_from(next).ok().filter(is_printable).ok_or_else(escape);
    };
    let next_digits = [rest.next(), rest.next()].map(|next| next.and_then(|c| c.to_digit(10)));
    let [Some(tens), Some(ones)] = next_digits else { return Err(escape()) };
    u8::try_from(digit * 100 + tens * 10 + ones).map_err(|_large| escape())
}

fn unescaped_octet(text: &str, found: char) -> Result<u8, NameError> {
    if !found.is_ascii() {
        return Err(NameError::NotAscii { text: text.to_owned(), found });
    }
    match u8::try_from(found) {
        Ok(octet) if octet.is_ascii_graphic() && !matches!(octet, b'"' | b'(' | b')' | b';') => Ok(octet),
        _ => Err(NameError::Character { text: text.to_owned(), found }),
    }
}

fn parse(text: &str, origin: &Name) -> Result<Name, NameError> {
    let mut wire = Vec::with_capacity(text.len() + 2 + origin.0.len());
    wire.push(0);
    let mut label_start = 0;
    let mut chars = text.chars();
    while let Some(character) = chars.next() {
        if character == '.' {
            close_label(text, &mut wire, label_start)?;
            label_start = wire.len();
            wire.push(0);
        } else {
            wire.push(read_octet(text, &mut chars, character)?);
        }
    }
    let absolute = label_start + 1 == wire.len();
    if !absolute {
        close_label(text, &mut wire, label_start)?;
        wire.extend_from_slice(&origin.0);
    }
    if wire.len() > NAME_BYTES_MAX {
        let text = text.chars().take(NAME_BYTES_MAX).collect();
        return Err(NameError::LongName { text, found: wire.len() });
    }
    Ok(Name(wire.into()))
}

fn close_label(text: &str, wire: &mut [u8], label_start: usize) -> Result<(), NameError> {
    let found = wire.len() - label_start - 1;
    match u8::try_from(found) {
        Ok(0) => Err(NameError::EmptyLabel { text: text.to_owned() }),
        Ok(length) if found <= LABEL_BYTES_MAX => {
            wire[label_start] = length;
            Ok(())
        }
        _ => Err(NameError::LongLabel { text: text.to_owned(), found }),
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_root() {
            return f.write_str(".");
        }
        for label in self.labels() {
            for &octet in label {
                write_octet(f, octet)?;
            }
            f.write_str(".")?;
        }
        Ok(())
    }
}

fn write_octet(f: &mut fmt::Formatter<'_>, octet: u8) -> fmt::Result {
    match octet {
        b'.' | b'\\' | b'"' | b'(' | b')' | b';' | b'@' | b'$' => write!(f, "\\{}", char::from(octet)),
        0x21..=0x7e => write!(f, "{}", char::from(octet)),
        _ => write!(f, "\\{octet:03}"),
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Name, NameError> {
        Name::parse(text)
    }
}

impl PartialEq for Name {
    fn eq(&self, other: &Name) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }
}

impl Eq for Name {}

impl Hash for Name {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.to_ascii_lowercase().hash(state);
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Name) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Name {
    fn cmp(&self, other: &Name) -> Ordering {
        let own_starts = LabelOffsets::from_wire(&self.0);
        let other_starts = LabelOffsets::from_wire(&other.0);
        let lower = u8::to_ascii_lowercase;
        for (a, b) in own_starts.rightmost_first(&self.0).zip(other_starts.rightmost_first(&other.0)) {
            let order = a.iter().map(lower).cmp(b.iter().map(lower));
            if order.is_ne() {
                return order;
            }
        }
        own_starts.count.cmp(&other_starts.count)
    }
}

/// The label offsets of a name, for iterating from the right without allocating.
struct LabelOffsets {
    offsets: [u8; LABELS_MAX],
    count: usize,
}

impl LabelOffsets {
    fn from_wire(wire: &[u8]) -> LabelOffsets {
        let mut starts = LabelOffsets { offsets: [0; LABELS_MAX], count: 0 };
        let mut rest = wire;
        while let (Some((_, after)), Some(offset)) = (split_first(rest), starts.offsets.get_mut(starts.count))
        {
            *offset = u8::try_from(wire.len() - rest.len()).unwrap_or(u8::MAX);
            starts.count += 1;
            rest = after;
        }
        starts
    }

    fn rightmost_first<'a>(&'a self, wire: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let starts = self.offsets.iter().take(self.count).rev();
        starts.filter_map(|&offset| split_first(wire.get(usize::from(offset)..)?).map(|(label, _)| label))
    }
}
