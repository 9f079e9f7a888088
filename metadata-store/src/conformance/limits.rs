//! Checks of size limits and value formats.

use bytes::Bytes;
use flaredb_proto::limits::{BATCH_OPS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::case::{Case, CheckResult, Violation, ensure, get, next_revision, put, unconditional, watch};
use crate::{StoreError, Version, Write};

/// Returns a JSON value that is exactly `bytes` long.
fn value(bytes: usize) -> Bytes {
    let text: String = ('a'..='z').cycle().take(bytes.saturating_sub(2)).collect();
    super::case::json(&text)
}

/// Returns a key under the case's prefix that is exactly `bytes` long.
fn key(case: &Case<'_>, bytes: usize) -> String {
    case.key(&"k".repeat(bytes.saturating_sub(case.prefix.len())))
}

fn sized_put(key: &str, bytes: usize) -> Write {
    Write::Put { key: key.to_owned(), value: value(bytes) }
}

/// Gets, scans and watches all return the complete value.
pub(super) async fn largest_value_round_trips(case: &Case<'_>) -> CheckResult {
    let key = key(case, KEY_BYTES_MAX);
    for bytes in [2, 100, 4_095, 65_537, VALUE_BYTES_MAX] {
        let expected = value(bytes);
        let version = case.write(vec![sized_put(&key, bytes)]).await?;
        let record = get(case.store.as_ref(), &key, version).await?;
        let found = record.as_ref().map(|record| &record.value);
        ensure!(found == Some(&expected), "wrote {bytes} bytes, read {:?}", found.map(Bytes::len));
        let page = case.scan_all().await?;
        let found = page.first().map(|record| &record.value);
        ensure!(found == Some(&expected), "wrote {bytes} bytes, scanned {:?}", found.map(Bytes::len));
        let mut events = watch(case.store.as_ref(), &case.prefix, version).await?;
        let change = next_revision(&mut events).await?;
        let found = change.events.first().and_then(|event| event.value.as_ref());
        ensure!(found == Some(&expected), "wrote {bytes} bytes, watched {:?}", found.map(Bytes::len));
    }
    let writes: Vec<Write> =
        (0..BATCH_OPS_MAX).map(|number| put(&case.key(&format!("{number:04}")), "x")).collect();
    case.write(writes).await?;
    let found = case.scan_all().await?.len();
    ensure!(found == BATCH_OPS_MAX + 1, "a batch of {BATCH_OPS_MAX}, found {found}");
    Ok(())
}

/// Gets and watches preserve arbitrary bytes after a format byte.
pub(super) async fn binary_values_round_trip(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    for format in 1..=8_u8 {
        let value: Bytes = [format].into_iter().chain(0..=u8::MAX).collect();
        let write = Write::Put { key: key.clone(), value: value.clone() };
        let version = case.write(vec![write]).await?;
        let found = case.get(&key).await?.map(|record| record.value);
        ensure!(found.as_ref() == Some(&value), "format {format}: read {found:?}");
        let mut events = watch(case.store.as_ref(), &case.prefix, version).await?;
        let change = next_revision(&mut events).await?;
        let found = change.events.first().and_then(|event| event.value.as_ref());
        ensure!(found == Some(&value), "format {format}: watched {found:?}");
    }
    Ok(())
}

/// The commit fails with the matching error variant and writes nothing.
pub(super) async fn oversized_commit_is_rejected(case: &Case<'_>) -> CheckResult {
    let name = case.key("x");
    let too_large: [(&str, Vec<Write>); 3] = [
        ("a value", vec![sized_put(&name, VALUE_BYTES_MAX + 1)]),
        ("a key", vec![put(&key(case, KEY_BYTES_MAX + 1), "x")]),
        (
            "a batch",
            (0..9).map(|number| sized_put(&case.key(&number.to_string()), VALUE_BYTES_MAX)).collect(),
        ),
    ];
    for (label, writes) in too_large {
        let result = case.store.commit(unconditional(writes)).await;
        ensure!(
            matches!(result, Err(StoreError::TooLarge { .. })),
            "{label} that is too large returned {result:?}"
        );
    }
    let too_many = (0..=BATCH_OPS_MAX).map(|number| put(&case.key(&number.to_string()), "x")).collect();
    let duplicates = vec![put(&name, "x"), put(&name, "y")];
    for (label, writes) in [("a batch of too many writes", too_many), ("a key written twice", duplicates)] {
        let result = case.store.commit(unconditional(writes)).await;
        ensure!(matches!(result, Err(StoreError::Invalid { .. })), "{label} returned {result:?}");
    }
    ensure!(case.scan_all().await?.is_empty(), "a rejected commit was written");
    Ok(())
}

/// Also covers invalid UTF-8.
pub(super) async fn invalid_json_is_rejected(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    for bad in [&b""[..], b"{", b"nope", b"\"\xff\"", b"{} {}", b"\x00"] {
        let write = Write::Put { key: key.clone(), value: Bytes::from_static(bad) };
        let result = case.store.commit(unconditional(vec![write])).await;
        ensure!(matches!(result, Err(StoreError::Invalid { .. })), "{bad:?} returned {result:?}");
    }
    let found = get(case.store.as_ref(), &key, Version::ABSENT).await?;
    found.map_or(Ok(()), |found| Err(Violation::new(format!("a rejected value was written: {found:?}"))))
}
