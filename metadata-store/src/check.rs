//! Validates outgoing requests: keys under the service's prefix, UTF-8 JSON values and bounded batches.

use std::ops::RangeInclusive;

use bytes::Bytes;
use flaredb_proto::limits::{
    BATCH_BYTES_MAX, BATCH_OPS_MAX, IDEMPOTENCY_ID_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX,
};
use serde::de::IgnoredAny;

use crate::{Commit, Namespace, Scan, StoreError, Token, Version, Write};

type Checked = Result<(), StoreError>;

/// What a value that is no JSON begins with. JSON begins with none of them.
const FORMATS: RangeInclusive<u8> = 1..=8;

pub(crate) fn bytes_max(what: &'static str, bytes: usize, bytes_max: usize) -> Checked {
    if bytes > bytes_max { Err(StoreError::TooLarge { what, bytes, bytes_max }) } else { Ok(()) }
}

/// A key of the service.
pub(crate) fn key(namespace: &Namespace, key: &str) -> Checked {
    bytes_max("key", key.len(), KEY_BYTES_MAX)?;
    namespace.check_key(key)
}

/// A scan of the service's keys, and where it goes on.
pub(crate) fn scan(namespace: &Namespace, scan: &Scan, token: Option<&Token>) -> Checked {
    prefix(namespace, &scan.prefix)?;
    bytes_max("begins", scan.prefix.len() + scan.begins.len(), KEY_BYTES_MAX)?;
    bytes_max("from", scan.from.len(), KEY_BYTES_MAX + 1)?;
    match &scan.delimiter {
        Some(delimiter) if delimiter.is_empty() => {
            return Err(StoreError::invalid("delimiter", "nothing", "a text"));
        }
        Some(delimiter) => bytes_max("delimiter", delimiter.len(), KEY_BYTES_MAX)?,
        None => {}
    }
    token.map_or(Ok(()), |found| self::token(&scan.beginning(), found))
}

/// A prefix of the service's keys.
pub(crate) fn prefix(namespace: &Namespace, prefix: &str) -> Checked {
    bytes_max("prefix", prefix.len(), KEY_BYTES_MAX)?;
    namespace.check_prefix(prefix)
}

/// A token of a scan of keys that begin with this.
fn token(beginning: &str, token: &Token) -> Checked {
    if token.start.starts_with(beginning.as_bytes()) && token.start.len() <= KEY_BYTES_MAX + 1 {
        return Ok(());
    }
    Err(StoreError::invalid("token", "one of another scan", format!("tokens of a scan of {beginning:?}")))
}

/// A prefix under which there shall be nothing. Under the service's own there may be records of a move.
fn nothing_under(namespace: &Namespace, found: &str) -> Checked {
    prefix(namespace, found)?;
    if found.len() > namespace.prefix.len() {
        return Ok(());
    }
    Err(StoreError::invalid("nothing_under", format!("{found:?}"), "a prefix below the service's own"))
}

/// A read may ask for a revision that it knows of; no read can be behind that, so a larger one is a foreign one.
pub(crate) fn reached(at_least: Version, revision: Version) -> Checked {
    if at_least <= revision {
        return Ok(());
    }
    Err(StoreError::invalid(
        "at_least",
        at_least.to_string(),
        format!("revisions up to the newest, {revision}"),
    ))
}

/// Whoever was delivered everything before `from` goes on there. If the store's newest revision is before that, it has
/// gone back, as one does that is restored from a backup, and what it does until it gets there would be missed.
pub(crate) fn follows(from: Version, newest: Version) -> Checked {
    let oldest = newest.next();
    if from > oldest { Err(StoreError::TooOld { requested: from, oldest }) } else { Ok(()) }
}

/// An idempotency id: 1 to 64 bytes.
pub(crate) fn idempotency_id(id: &[u8]) -> Checked {
    if (1..=IDEMPOTENCY_ID_BYTES_MAX).contains(&id.len()) {
        return Ok(());
    }
    let accepted = format!("1 to {IDEMPOTENCY_ID_BYTES_MAX} bytes");
    Err(StoreError::invalid("idempotency_id", format!("{} bytes", id.len()), accepted))
}

/// A commit that the store can take: everything that can be told without the state.
pub(crate) fn commit(namespace: &Namespace, commit: &Commit) -> Checked {
    let operations = commit.compares.len() + commit.nothing_under.len() + commit.writes.len();
    if operations > BATCH_OPS_MAX {
        let accepted = format!("at most {BATCH_OPS_MAX} compares and writes");
        return Err(StoreError::invalid("writes", format!("{operations} operations"), accepted));
    }
    for compare in &commit.compares {
        key(namespace, &compare.key)?;
    }
    commit.nothing_under.iter().try_for_each(|prefix| nothing_under(namespace, prefix))?;
    for write in &commit.writes {
        key(namespace, write.key())?;
        if let Write::Put { value: put, .. } = write {
            value(write.key(), put)?;
        }
    }
    bytes_max("writes", bytes(commit), BATCH_BYTES_MAX)?;
    written_once(&commit.writes)
}

/// Keys and values of a commit together.
pub(crate) fn bytes(commit: &Commit) -> usize {
    let compares = commit.compares.iter().map(|compare| compare.key.len());
    let writes = commit.writes.iter().map(|write| match write {
        Write::Put { key, value } => key.len() + value.len(),
        Write::Delete { key } => key.len(),
    });
    let empty = commit.nothing_under.iter().map(String::len);
    compares.chain(empty).chain(writes).sum()
}

fn value(key: &str, value: &Bytes) -> Checked {
    bytes_max("value", value.len(), VALUE_BYTES_MAX)?;
    if value.first().is_some_and(|first| FORMATS.contains(first)) {
        return Ok(());
    }
    let accepted = "UTF-8 JSON, or bytes behind a format byte from 1 to 8";
    let refuse = |found: String| StoreError::invalid("value", format!("{key}: {found}"), accepted);
    let text = std::str::from_utf8(value).map_err(|error| refuse(error.to_string()))?;
    serde_json::from_str::<IgnoredAny>(text).map(|_any| ()).map_err(|error| refuse(error.to_string()))
}

fn written_once(writes: &[Write]) -> Checked {
    let mut keys: Vec<&str> = writes.iter().map(Write::key).collect();
    keys.sort_unstable();
    match keys.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(twice) => Err(StoreError::invalid("writes", format!("{:?} twice", twice[0]), "each key once")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Compare;

    const OURS: Namespace = Namespace { name: "fiberlb", prefix: "/fiberlb/" };

    fn put(key: &str, value: &'static [u8]) -> Commit {
        Commit::put(key, Bytes::from_static(value), Version::ABSENT)
    }

    #[test]
    fn neighbour_whose_name_goes_on_is_outside() {
        commit(&OURS, &put("/fiberlb/a", b"{}")).unwrap();
        for outside in ["/fiberlb2/a", "/fiberlb", "fiberlb/a", ""] {
            let refused = commit(&OURS, &put(outside, b"{}")).unwrap_err();
            assert!(refused.to_string().contains("\"/fiberlb/\""), "{refused}");
        }
        assert!(prefix(&OURS, "/fiberlb/pool").is_err(), "would match /fiberlb/pools");
        prefix(&OURS, "/fiberlb/pool/").unwrap();
    }

    #[test]
    fn compare_outside_the_prefix_is_refused_too() {
        let compares = vec![Compare { key: "/flashdns/x".to_owned(), version: Version(1) }];
        let refused = commit(&OURS, &Commit { compares, ..put("/fiberlb/a", b"1") });
        assert!(matches!(refused, Err(StoreError::Invalid { field: "key", .. })), "{refused:?}");
    }

    #[test]
    fn nothing_can_be_compared_to_be_under_all_of_the_services() {
        let empty = |prefix: &str| Commit { nothing_under: vec![prefix.to_owned()], ..Commit::default() };
        commit(&OURS, &empty("/fiberlb/a/")).unwrap();
        for refused in ["/fiberlb/", "/fiberlb/a", "/flashdns/a/", ""] {
            commit(&OURS, &empty(refused)).unwrap_err();
        }
    }

    #[test]
    fn value_that_is_no_utf8_json_is_refused() {
        for good in [&b"\x01\xff"[..], b"\x08", b" {}", b"\t1"] {
            commit(&OURS, &put("/fiberlb/a", good)).unwrap();
        }
        for bad in [&b"{"[..], b"", b"nope", b"\"\xff\"", b"{} {}", b"\x00", b"\x09\xff"] {
            let refused = commit(&OURS, &put("/fiberlb/a", bad));
            assert!(
                matches!(refused, Err(StoreError::Invalid { field: "value", .. })),
                "{bad:?}: {refused:?}"
            );
        }
    }
}
