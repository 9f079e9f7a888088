//! Builds and parses keys. [`flashdns_records::layout`] declares their prefixes.
//!
//! An owner is written from the top label down (`example.www`), so that a subtree's keys are adjacent. It is
//! lowercase, since names compare case-insensitively (RFC 4343); the record has the original case. Bytes
//! other than letters, digits, `-`, `_` and `*` are escaped, so that a label cannot contain a separator.

use flashdns_records::layout::{self, FENCES, OWNED};
pub(crate) use flashdns_records::layout::{
    ACCOUNTS, CLOCK_POLL, CLOCKS, DELEGATIONS, HOSTS, NAME_OWNERS, name_owners, restored,
};
pub use flashdns_records::layout::{rows, settings};

use super::records::Id;

/// Prefix of all FlashDNS keys.
pub const PREFIX: &str = layout::PREFIX;
/// Prefix of the zone records.
pub const ZONES: &str = layout::ZONES;
/// Prefix of the record sets of all generations.
pub const RECORD_SETS: &str = layout::RECORD_SETS;
/// Prefix of the change logs.
pub const LOG: &str = layout::LOG;
/// Prefix of the responses stored for idempotent retries.
pub const DONE: &str = layout::DONE;

/// Prefix of the trash records.
pub const TRASH: &str = layout::TRASH;

/// Key of a zone by its name in wire form.
pub fn zone(apex: &[u8]) -> String {
    let mut key = ZONES.to_owned();
    for label in labels(apex) {
        escape(&label.to_ascii_lowercase(), &mut key);
        key.push('.');
    }
    key
}

/// Prefix of the zone settings.
pub const SETTINGS: &str = layout::SETTINGS;

/// Prefix of the rows of one owner, given in wire form.
pub fn owner(root: Id, owner: &[u8]) -> String {
    format!("{RECORD_SETS}{root}/{}/", owner_to_path(owner))
}

/// Key of one record set.
pub fn record_set(root: Id, owner: &[u8], mnemonic: &str) -> String {
    format!("{RECORD_SETS}{root}/{}/{mnemonic}", owner_to_path(owner))
}

/// Prefix of a zone's log.
pub fn log(zone: Id) -> String {
    format!("{LOG}{zone}/")
}

/// Key of one change.
pub fn change(zone: Id, sequence: u64) -> String {
    format!("{LOG}{zone}/{sequence:020}")
}

/// Prefix of a zone's stored responses.
pub fn answers(zone: Id) -> String {
    format!("{DONE}{zone}/")
}

/// Key of the response stored for an idempotency ID.
pub fn answer(zone: Id, idempotency_id: &str) -> String {
    let mut key = answers(zone);
    escape(idempotency_id.as_bytes(), &mut key);
    key
}

/// Key of a trash record.
pub fn trash(id: Id) -> String {
    format!("{TRASH}{id}")
}

/// The parsed key of a record set row.
#[derive(Debug, PartialEq, Eq)]
pub struct RowKey<'a> {
    /// The row's generation.
    pub root: Id,
    /// The owner in lowercase wire format.
    pub owner: Vec<u8>,
    /// The record type.
    pub mnemonic: &'a str,
}

/// Parses a row key. Returns `None` if it is malformed.
pub fn parse_row(key: &str) -> Option<RowKey<'_>> {
    let mut parts = key.strip_prefix(RECORD_SETS)?.split('/');
    let root = parts.next()?;
    let path = parts.next()?;
    let mnemonic = parts.next()?;
    if parts.next().is_some() || mnemonic.is_empty() {
        return None;
    }
    Some(RowKey { root: root.parse().ok()?, owner: path_to_owner(path)?, mnemonic })
}

/// The key of the names that a service owns.
pub fn owned(service: &str) -> String {
    format!("{OWNED}{service}")
}

pub(crate) fn account(project: &str) -> String {
    format!("{ACCOUNTS}{project}")
}

pub(crate) fn hosts(project: &str) -> String {
    format!("{HOSTS}{project}")
}

/// Key of a zone's history index. It is under the log's prefix, so that it is collected with the log.
pub(crate) fn history(zone: Id) -> String {
    format!("{LOG}{zone}/retained")
}

/// Prefix of a parent zone's delegations.
pub(crate) fn delegations(parent: Id) -> String {
    format!("{DELEGATIONS}{parent}/")
}

/// Key of the delegation of a child, given in wire form.
pub(crate) fn delegation(parent: Id, child: &[u8]) -> String {
    delegations(parent) + &owner_to_path(child)
}

/// Key of the owner of a name, given in wire form.
pub(crate) fn name_owner(zone: Id, name: &[u8]) -> String {
    name_owners(zone) + &owner_to_path(name)
}

/// Key of a domain's fence. Domains are hashed onto 256 keys, which all fit in one commit.
pub(crate) fn fence(domain: &str) -> String {
    format!("{FENCES}{:02x}", crc32fast::hash(domain.as_bytes()) % 256)
}

/// The labels of an uncompressed name in wire form, without the root's.
fn labels(mut wire: &[u8]) -> Vec<&[u8]> {
    let mut labels = Vec::new();
    while let Some((&length, rest)) = wire.split_first()
        && length > 0
        && let Some((label, next)) = rest.split_at_checked(usize::from(length))
    {
        labels.push(label);
        wire = next;
    }
    labels
}

fn owner_to_path(owner: &[u8]) -> String {
    let mut path = String::with_capacity(owner.len());
    for label in labels(owner).iter().rev() {
        if !path.is_empty() {
            path.push('.');
        }
        escape(&label.to_ascii_lowercase(), &mut path);
    }
    path
}

fn path_to_owner(path: &str) -> Option<Vec<u8>> {
    let mut wire = Vec::with_capacity(path.len() + 2);
    for label in path.split('.').rev() {
        let label = unescape(label)?;
        wire.push(u8::try_from(label.len()).ok().filter(|length| (1..=63).contains(length))?);
        wire.extend(label);
    }
    wire.push(0);
    (wire.len() <= 255).then_some(wire)
}

fn escape(bytes: &[u8], out: &mut String) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    for &byte in bytes {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'*' => out.push(char::from(byte)),
            _ => {
                out.push('%');
                out.push(char::from(HEX[usize::from(byte >> 4)]));
                out.push(char::from(HEX[usize::from(byte & 0xf)]));
            }
        }
    }
}

fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte == b'%' {
            let (hex, after) = rest.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok()?);
            rest = after;
        } else {
            bytes.push(byte);
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn wire(labels: &[&[u8]]) -> Vec<u8> {
        let mut wire = Vec::new();
        for label in labels {
            wire.push(u8::try_from(label.len()).unwrap());
            wire.extend_from_slice(label);
        }
        wire.push(0);
        wire
    }

    #[test]
    fn owner_key_is_reversed_and_lowercase() {
        let root = Id::random();
        let key = record_set(root, &wire(&[b"WWW", b"Example", b"net"]), "A");
        assert_eq!(key, format!("/flashdns/rr/{root}/net.example.www/A"));
    }

    #[test]
    fn separators_inside_a_label_are_escaped() {
        let root = Id::random();
        let key = record_set(root, &wire(&[b"a.b/c%", b"x"]), "A");
        assert_eq!(key, format!("/flashdns/rr/{root}/x.a%2eb%2fc%25/A"));
        assert_eq!(zone(&wire(&[b"0/25", b"Arpa"])), "/flashdns/zones/0%2f25.arpa.");
    }

    #[test]
    fn idempotency_ids_are_case_sensitive() {
        let zone = Id::random();
        assert_ne!(answer(zone, "a"), answer(zone, "A"));
    }

    proptest! {
        #[test]
        fn owner_round_trips_through_key(
            labels in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..20), 1..10),
        ) {
            let labels: Vec<&[u8]> = labels.iter().map(Vec::as_slice).collect();
            let owner = wire(&labels);
            let root = Id::random();
            let key = record_set(root, &owner, "TYPE1234");
            let parsed = parse_row(&key).unwrap();
            prop_assert_eq!(parsed.owner, owner.to_ascii_lowercase());
            prop_assert_eq!((parsed.root, parsed.mnemonic), (root, "TYPE1234"));
        }

        #[test]
        fn parse_row_never_panics(key in "(/flashdns/rr/)?[0-9a-f%./A-Z-]{0,60}") {
            let _parsed = parse_row(&key);
        }
    }
}
