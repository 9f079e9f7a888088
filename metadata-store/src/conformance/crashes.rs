//! Checks of durability and error accuracy across crashes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::future::{join_all, try_join, try_join_all};

use super::case::{Case, CheckResult, Violation, commit, ensure, json, put, scan_all, unconditional};
use crate::{Commit, MetadataStore, Record, StoreError, Version};

/// Number of concurrent writers.
const WRITERS: u32 = 4;
/// Commits per writer.
const COMMITS: u32 = 40;
/// Total number of commits after which the backend is killed.
const CRASH_AFTER: u32 = WRITERS * COMMITS / 3;

/// Records keep their values and versions, and versions keep increasing.
pub(super) async fn acknowledged_commits_survive_a_crash(case: &Case<'_>) -> CheckResult {
    let mut newest = Version::ABSENT;
    for round in 0..3 {
        let keys = (0..20).map(|number| case.key(&format!("{round}-{number}")));
        let puts = keys.map(|key| async move {
            let version = connect_and_put(case, &key).await?;
            Ok::<_, Violation>(Record { value: json(&key), key, version })
        });
        // The backend may batch these commits. The last commit is sent alone, just before the crash.
        let mut acknowledged = try_join_all(puts).await?;
        let last = case.key(&format!("{round}-last"));
        let version = connect_and_put(case, &last).await?;
        acknowledged.push(Record { value: json(&last), key: last, version });
        case.harness.crash().await?;
        let store = case.connect().await?;
        let found = scan_all(store.as_ref(), &case.prefix, 0).await?;
        let lost = acknowledged.iter().find(|record| !found.contains(record));
        ensure!(lost.is_none(), "{lost:?} was acknowledged, but is missing after the crash");
        newest = acknowledged.iter().map(|record| record.version).max().unwrap_or(newest);
        let next = commit(store.as_ref(), unconditional(vec![put(&case.key("next"), "x")])).await?;
        ensure!(next > newest, "revision {next} after the crash, {newest} was acknowledged before it");
    }
    Ok(())
}

async fn connect_and_put(case: &Case<'_>, key: &str) -> Result<Version, Violation> {
    let store = case.connect().await?;
    Ok(commit(store.as_ref(), unconditional(vec![put(key, key)])).await?)
}

/// A commit and the result of sending it.
struct Attempt {
    commit: Commit,
    key: String,
    result: Result<Version, StoreError>,
}

/// A definite error means that the commit was not applied, and resending a commit resolves an unknown
/// outcome. A crash provokes the errors.
pub(super) async fn failed_commit_is_not_applied(case: &Case<'_>) -> CheckResult {
    let count = AtomicU32::new(0);
    let writers = (0..WRITERS).map(|writer| run_writer(case, writer, &count));
    let crash = async {
        while count.load(Ordering::Relaxed) < CRASH_AFTER {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok::<_, Violation>(case.harness.crash().await?)
    };
    let writing = async { Ok(join_all(writers).await) };
    let (attempts, ()) = try_join(writing, crash).await?;
    let store = case.connect().await?;
    let found = scan_all(store.as_ref(), &case.prefix, 0).await?;
    for Attempt { commit: request, key, result } in attempts.into_iter().flatten() {
        let version = found.iter().find(|record| record.key == key).map(|record| record.version);
        match result {
            Ok(acknowledged) => {
                ensure!(
                    version == Some(acknowledged),
                    "{key}: acknowledged at {acknowledged}, found {version:?}"
                );
            }
            Err(error) if error.may_have_happened() => check_retry(store.as_ref(), request, version).await?,
            Err(error) => {
                ensure!(version.is_none(), "{key}: reported as failed ({error}), found {version:?}")
            }
        }
    }
    Ok(())
}

async fn run_writer(case: &Case<'_>, writer: u32, count: &AtomicU32) -> Vec<Attempt> {
    let mut attempts = Vec::new();
    let mut store: Option<Arc<dyn MetadataStore>> = None;
    for number in 0..COMMITS {
        count.fetch_add(1, Ordering::Relaxed);
        let key = case.key(&format!("{writer}-{number}"));
        let commit = Commit::put(&key, json("x"), Version::ABSENT);
        let Some(connection) = &store else {
            store = case.harness.connect().await.ok();
            continue;
        };
        let result = connection.commit(commit.clone()).await;
        if result.is_err() {
            store = None;
        }
        attempts.push(Attempt { commit, key, result });
    }
    attempts
}

/// Checks that resending a commit returns its original revision if it was applied, and applies it otherwise.
async fn check_retry(
    store: &dyn MetadataStore,
    request: Commit,
    stored_version: Option<Version>,
) -> CheckResult {
    let first_retry = commit(store, request.clone()).await?;
    ensure!(
        stored_version.is_none_or(|stored_version| stored_version == first_retry),
        "found {stored_version:?}, but the retry returned {first_retry}"
    );
    let second_retry = commit(store, request).await?;
    ensure!(first_retry == second_retry, "two retries returned {first_retry} and {second_retry}");
    Ok(())
}
