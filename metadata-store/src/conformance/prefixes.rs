//! Checks of prefix matching and namespace isolation.

use super::case::{Case, CheckResult, ensure, json, next_revision, put, scan_all, watch};
use crate::{Commit, Compare, StoreError, Version};

/// Sorted names under `a/`, including some that end with the highest code point.
const INSIDE: [&str; 6] = ["a/0", "a/a/b", "a/~", "a/\u{ff}", "a/\u{10ffff}", "a/\u{10ffff}\u{10ffff}"];
/// Names outside `a/` that start similarly or are adjacent to it in byte order.
const OUTSIDE: [&str; 8] = ["a", "a.", "a0", "a0/x", "aa/x", "A/x", "a\u{10ffff}/x", "\u{10ffff}"];

/// Covers both scans and watches.
pub(super) async fn prefix_excludes_adjacent_keys(case: &Case<'_>) -> CheckResult {
    let prefix = case.key("a/");
    let names = OUTSIDE.iter().chain(&INSIDE);
    let version = case.write(names.map(|name| put(&case.key(name), "x")).collect()).await?;
    let expected: Vec<String> = INSIDE.iter().map(|name| case.key(name)).collect();
    for limit in [0, 1, 2, 6] {
        let records = scan_all(case.store.as_ref(), &prefix, limit).await?;
        let found: Vec<String> = records.into_iter().map(|record| record.key).collect();
        ensure!(found == expected, "in pages of {limit}, {prefix} has {found:?}, not {expected:?}");
    }
    let last = case.key("\u{10ffff}/");
    ensure!(scan_all(case.store.as_ref(), &last, 0).await?.is_empty(), "{last} is not empty");
    case.put(&format!("{last}x"), "x").await?;
    ensure!(scan_all(case.store.as_ref(), &last, 0).await?.len() == 1, "{last} should have one record");
    let mut events = watch(case.store.as_ref(), &prefix, version).await?;
    let mut watched_keys: Vec<String> =
        next_revision(&mut events).await?.events.into_iter().map(|event| event.key).collect();
    watched_keys.sort_unstable();
    ensure!(watched_keys == expected, "a watch of {prefix} saw {watched_keys:?}, not {expected:?}");
    Ok(())
}

fn is_refused<T>(result: &Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Invalid { .. }))
}

/// Every operation rejects the key, even if it appears only in a compare.
pub(super) async fn key_outside_the_prefix_is_refused(case: &Case<'_>) -> CheckResult {
    let own_prefix = case.harness.namespace().prefix;
    let bare = own_prefix.trim_end_matches('/');
    let store = &case.store;
    for outside in
        [format!("{bare}2/x"), "/somebody/x".to_owned(), bare.to_owned(), "x".to_owned(), String::new()]
    {
        let write = Commit::put(&outside, json("x"), Version::ABSENT);
        let mixed =
            Commit { writes: vec![put(&case.key("mine"), "x"), put(&outside, "x")], ..Commit::default() };
        let compares = vec![Compare { key: outside.clone(), version: Version::ABSENT }];
        let compare_only =
            Commit { compares, writes: vec![put(&case.key("mine"), "x")], ..Commit::default() };
        let is_accepted = [
            !is_refused(&store.get(&outside, Version::ABSENT).await),
            !is_refused(&store.scan(&format!("{outside}/"), 1, None).await),
            !is_refused(&store.scan(&outside, 1, None).await),
            !is_refused(&store.watch(&outside, Version::ABSENT).await),
            !is_refused(&store.commit(write).await),
            !is_refused(&store.commit(mixed).await),
            !is_refused(&store.commit(compare_only).await),
        ];
        // With a trailing slash, the bare name is the service's own prefix.
        let is_own = outside == bare;
        let is_wrong =
            is_accepted.iter().enumerate().any(|(index, accepted)| *accepted && !(is_own && index == 1));
        ensure!(
            !is_wrong,
            "{outside:?} was accepted (get, scan, scan, watch, three commits): {is_accepted:?}"
        );
    }
    ensure!(case.scan_all().await?.is_empty(), "a rejected batch was written");
    Ok(())
}
