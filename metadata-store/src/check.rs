//! Validates outgoing requests: keys under the service's prefix, UTF-8 JSON values and bounded batches.

use std::ops::RangeInclusive;

use bytes::Bytes;
use flaredb_proto::limits::{
    BATCH_BYTES_MAX, BATCH_OPS_MAX, IDEMPOTENCY_ID_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX,
};
use serde::de::IgnoredAny;

use crate::{Commit, Namespace, Scan, StoreError, Token, Version, Write};

type CheckResult = Result<(), StoreError>;

/// The valid first bytes of a binary value. JSON cannot start with any of them.
const FORMAT_BYTES: RangeInclusive<u8> = 1..=8;

pub(crate) fn bytes_max(what: &'static str, bytes: usize, bytes_max: usize) -> CheckResult {
    if bytes > bytes_max { Err(StoreError::TooLarge { what, bytes, bytes_max }) } else { Ok(()) }
}

/// Checks a key's length and that it is under the service's prefix.
pub(crate) fn key(namespace: &Namespace, key: &str) -> CheckResult {
    bytes_max("key", key.len(), KEY_BYTES_MAX)?;
    namespace.check_key(key)
}

/// Checks a scan and its continuation token.
pub(crate) fn scan(namespace: &Namespace, scan: &Scan, token: Option<&Token>) -> CheckResult {
    prefix(namespace, &scan.prefix)?;
    bytes_max("begins", scan.prefix.len() + scan.begins.len(), KEY_BYTES_MAX)?;
    bytes_max("from", scan.from.len(), KEY_BYTES_MAX + 1)?;
    match &scan.delimiter {
        Some(delimiter) if delimiter.is_empty() => {
            return Err(StoreError::invalid("delimiter", "nothing", "a non-empty string"));
        }
        Some(delimiter) => bytes_max("delimiter", delimiter.len(), KEY_BYTES_MAX)?,
        None => {}
    }
    token.map_or(Ok(()), |found| self::token(&scan.key_prefix(), found))
}

/// Checks a prefix's length and that it is under the service's prefix.
pub(crate) fn prefix(namespace: &Namespace, prefix: &str) -> CheckResult {
    bytes_max("prefix", prefix.len(), KEY_BYTES_MAX)?;
    namespace.check_prefix(prefix)
}

/// Checks that `token` belongs to a scan of the keys that start with `key_prefix`.
fn token(key_prefix: &str, token: &Token) -> CheckResult {
    if token.start.starts_with(key_prefix.as_bytes()) && token.start.len() <= KEY_BYTES_MAX + 1 {
        return Ok(());
    }
    Err(StoreError::invalid(
        "token",
        "a token from another scan",
        format!("tokens of a scan of {key_prefix:?}"),
    ))
}

/// Checks a prefix that must be empty. The service's whole prefix is rejected, because it may hold migration
/// records.
fn nothing_under(namespace: &Namespace, empty_prefix: &str) -> CheckResult {
    prefix(namespace, empty_prefix)?;
    if empty_prefix.len() > namespace.prefix.len() {
        return Ok(());
    }
    Err(StoreError::invalid("nothing_under", format!("{empty_prefix:?}"), "a prefix below the service's own"))
}

/// Rejects an `at_least` above the read's revision. Reads are never stale, so such a version comes from
/// another store.
pub(crate) fn min_version(at_least: Version, revision: Version) -> CheckResult {
    if at_least <= revision {
        return Ok(());
    }
    Err(StoreError::invalid(
        "at_least",
        at_least.to_string(),
        format!("revisions up to the newest, {revision}"),
    ))
}

/// Checks that a watch can resume at `from`. If the store has not reached the revision before it, the store
/// was rolled back (for example, restored from a backup), and the watch would miss all changes up to `from`.
pub(crate) fn watch_start(from: Version, newest: Version) -> CheckResult {
    let oldest = newest.next();
    if from > oldest { Err(StoreError::TooOld { requested: from, oldest }) } else { Ok(()) }
}

/// Checks that an idempotency id has 1 to 64 bytes.
pub(crate) fn idempotency_id(id: &[u8]) -> CheckResult {
    if (1..=IDEMPOTENCY_ID_BYTES_MAX).contains(&id.len()) {
        return Ok(());
    }
    let accepted = format!("1 to {IDEMPOTENCY_ID_BYTES_MAX} bytes");
    Err(StoreError::invalid("idempotency_id", format!("{} bytes", id.len()), accepted))
}

/// Runs all checks on a commit that do not need the store's state.
pub(crate) fn commit(namespace: &Namespace, commit: &Commit) -> CheckResult {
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
    bytes_max("writes", commit_bytes(commit), BATCH_BYTES_MAX)?;
    unique_keys(&commit.writes)
}

/// The total size of a commit's keys and values.
pub(crate) fn commit_bytes(commit: &Commit) -> usize {
    let compares = commit.compares.iter().map(|compare| compare.key.len());
    let writes = commit.writes.iter().map(|write| match write {
        Write::Put { key, value } => key.len() + value.len(),
        Write::Delete { key } => key.len(),
    });
    let prefixes = commit.nothing_under.iter().map(String::len);
    compares.chain(prefixes).chain(writes).sum()
}

fn value(key: &str, value: &Bytes) -> CheckResult {
    bytes_max("value", value.len(), VALUE_BYTES_MAX)?;
    if value.first().is_some_and(|first| FORMAT_BYTES.contains(first)) {
        return Ok(());
    }
    let accepted = "UTF-8 JSON, or a format byte from 1 to 8 followed by binary data";
    let invalid = |found: String| StoreError::invalid("value", format!("{key}: {found}"), accepted);
    let text = std::str::from_utf8(value).map_err(|error| invalid(error.to_string()))?;
    serde_json::from_str::<IgnoredAny>(text).map(|_any| ()).map_err(|error| invalid(error.to_string()))
}

fn unique_keys(writes: &[Write]) -> CheckResult {
    let mut keys: Vec<&str> = writes.iter().map(Write::key).collect();
    keys.sort_unstable();
    match keys.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(duplicate) => {
            Err(StoreError::invalid("writes", format!("{:?} twice", duplicate[0]), "each key once"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Compare;

    const NAMESPACE: Namespace = Namespace { name: "fiberlb", prefix: "/fiberlb/" };

    fn put(key: &str, value: &'static [u8]) -> Commit {
        Commit::put(key, Bytes::from_static(value), Version::ABSENT)
    }

    #[test]
    fn keys_with_a_similar_prefix_are_rejected() {
        commit(&NAMESPACE, &put("/fiberlb/a", b"{}")).unwrap();
        for outside in ["/fiberlb2/a", "/fiberlb", "fiberlb/a", ""] {
            let error = commit(&NAMESPACE, &put(outside, b"{}")).unwrap_err();
            assert!(error.to_string().contains("\"/fiberlb/\""), "{error}");
        }
        assert!(prefix(&NAMESPACE, "/fiberlb/pool").is_err(), "would match /fiberlb/pools");
        prefix(&NAMESPACE, "/fiberlb/pool/").unwrap();
    }

    #[test]
    fn compare_outside_the_prefix_is_rejected() {
        let compares = vec![Compare { key: "/flashdns/x".to_owned(), version: Version(1) }];
        let result = commit(&NAMESPACE, &Commit { compares, ..put("/fiberlb/a", b"1") });
        assert!(matches!(result, Err(StoreError::Invalid { field: "key", .. })), "{result:?}");
    }

    #[test]
    fn nothing_under_requires_a_subprefix() {
        let require_empty =
            |prefix: &str| Commit { nothing_under: vec![prefix.to_owned()], ..Commit::default() };
        commit(&NAMESPACE, &require_empty("/fiberlb/a/")).unwrap();
        for invalid_prefix in ["/fiberlb/", "/fiberlb/a", "/flashdns/a/", ""] {
            commit(&NAMESPACE, &require_empty(invalid_prefix)).unwrap_err();
        }
    }

    #[test]
    fn value_must_be_json_or_have_a_format_byte() {
        for good in [&b"\x01\xff"[..], b"\x08", b" {}", b"\t1"] {
            commit(&NAMESPACE, &put("/fiberlb/a", good)).unwrap();
        }
        for bad in [&b"{"[..], b"", b"nope", b"\"\xff\"", b"{} {}", b"\x00", b"\x09\xff"] {
            let result = commit(&NAMESPACE, &put("/fiberlb/a", bad));
            assert!(matches!(result, Err(StoreError::Invalid { field: "value", .. })), "{bad:?}: {result:?}");
        }
    }
}
