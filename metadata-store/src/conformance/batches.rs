//! Checks of batch atomicity and idempotency ids.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{join_all, try_join};

use super::case::{
    Case, CheckResult, Violation, commit, delete, ensure, json, next_revision, put, unconditional, watch,
};
use crate::{Commit, Compare, StoreError, Version};

/// A failed compare prevents every write of the batch, including those to other keys.
pub(super) async fn batch_is_all_or_nothing(case: &Case<'_>) -> CheckResult {
    let key1 = case.key("1");
    let key2 = case.key("2");
    let key3 = case.key("3");
    let version = case.write(vec![put(&key1, "before"), put(&key2, "before")]).await?;
    let before = case.scan_all().await?;
    let writes = vec![put(&key1, "after"), delete(&key2), put(&key3, "after")];
    let compare = |version| vec![Compare { key: key1.clone(), version }];
    let failing_commit =
        Commit { compares: compare(Version(version.0 + 1)), ..unconditional(writes.clone()) };
    let result = commit(case.store.as_ref(), failing_commit).await;
    ensure!(matches!(result, Err(StoreError::Conflict(_))), "a failing compare returned {result:?}");
    let after = case.scan_all().await?;
    ensure!(before == after, "a rejected batch changed {before:?} to {after:?}");
    let valid_commit = Commit { compares: compare(version), ..unconditional(writes) };
    let version = commit(case.store.as_ref(), valid_commit).await?;
    let found: Vec<_> =
        case.scan_all().await?.into_iter().map(|record| (record.key, record.value, record.version)).collect();
    let expected = [(key1, json("after"), version), (key3, json("after"), version)];
    ensure!(found == expected, "the batch wrote {found:?}, not {expected:?}");
    Ok(())
}

/// A reader never sees a part of a batch.
pub(super) async fn batch_is_read_whole(case: &Case<'_>) -> CheckResult {
    let keys: Vec<String> = (0..12).map(|number| case.key(&format!("{number:02}"))).collect();
    let done = AtomicBool::new(false);
    let write = async {
        for round in 0..40 {
            case.write(keys.iter().map(|key| put(key, &format!("round {round}"))).collect()).await?;
        }
        done.store(true, Ordering::Relaxed);
        Ok::<_, Violation>(())
    };
    let read = async {
        while !done.load(Ordering::Relaxed) {
            let found = case.scan_all().await?;
            let is_complete = found.is_empty() || found.len() == keys.len();
            let first = found.first();
            let is_same_revision = found.iter().all(|record| {
                first.is_some_and(|first| (first.version, &first.value) == (record.version, &record.value))
            });
            ensure!(is_complete && is_same_revision, "a part of a batch was read: {found:?}");
            tokio::task::yield_now().await;
        }
        Ok(())
    };
    try_join(write, read).await.map(|_both| ())
}

/// Holds for concurrent and later retries, even if the commit's compare no longer holds.
pub(super) async fn idempotent_commit_applies_once(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    let first = case.put(&key, "before").await?;
    let mut events = watch(case.store.as_ref(), &case.prefix, first.next()).await?;
    let compares = vec![Compare { key: key.clone(), version: first }];
    let guarded_commit = Commit { compares, ..unconditional(vec![put(&key, "once")]) };
    let results = join_all((0..8).map(|_| commit(case.store.as_ref(), guarded_commit.clone()))).await;
    let versions = results.into_iter().collect::<Result<Vec<Version>, StoreError>>()?;
    let version = versions[0];
    ensure!(versions.iter().all(|other| *other == version), "one id created the revisions {versions:?}");
    let unguarded_commit = unconditional(vec![put(&case.key("other"), "once")]);
    let other_version = commit(case.store.as_ref(), unguarded_commit.clone()).await?;
    let overwrite_version = case.write(vec![put(&key, "over"), put(&case.key("other"), "over")]).await?;
    for (retry, original_version) in [(guarded_commit, version), (unguarded_commit, other_version)] {
        let retry_version = commit(case.store.as_ref(), retry).await?;
        ensure!(
            retry_version == original_version,
            "committed at {original_version}, but the retry returned {retry_version}"
        );
    }
    let found = case.scan_all().await?;
    ensure!(
        found.iter().all(|record| record.version == overwrite_version),
        "a retry was applied again: {found:?}"
    );
    let last = case.put(&key, "last").await?;
    let mut watched_versions = Vec::new();
    while watched_versions.last() < Some(&last) {
        watched_versions.push(next_revision(&mut events).await?.version);
    }
    ensure!(
        watched_versions == [version, other_version, overwrite_version, last],
        "expected one revision per commit, watched {watched_versions:?}"
    );
    Ok(())
}
