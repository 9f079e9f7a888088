//! Checks of concurrent writes to one key.

use futures::future::{join, try_join_all};

use super::case::{Case, CheckResult, Violation, commit, ensure, get, json};
use crate::{Commit, MetadataStore, StoreError, Version};

const WRITERS: u32 = 6;
const INCREMENTS: u32 = 25;

/// Either writer may win, and the loser's conflict contains the winner's value.
pub(super) async fn exactly_one_racing_writer_wins(case: &Case<'_>) -> CheckResult {
    let other = case.connect().await?;
    let key = case.key("prize");
    let mut version = Version::ABSENT;
    for round in 0..50 {
        let values = [json(&format!("left {round}")), json(&format!("right {round}"))];
        let left = commit(case.store.as_ref(), Commit::put(&key, values[0].clone(), version));
        let right = commit(other.as_ref(), Commit::put(&key, values[1].clone(), version));
        let (new_version, error, value) = match join(left, right).await {
            (Ok(new_version), Err(error)) => (new_version, error, &values[0]),
            (Err(error), Ok(new_version)) => (new_version, error, &values[1]),
            both => return Err(Violation::new(format!("two writers of version {version} got {both:?}"))),
        };
        let StoreError::Conflict(conflict) = &error else { return Err(error.into()) };
        let actual = conflict.found.first().and_then(|found| found.actual.as_ref());
        ensure!(
            actual.is_some_and(|actual| actual.value == *value),
            "the loser received {conflict:?}, not {value:?}"
        );
        let found = get(other.as_ref(), &key, new_version).await?;
        let matches_winner =
            found.as_ref().is_some_and(|found| found.value == *value && found.version == new_version);
        ensure!(matches_winner, "{new_version} won with {value:?}, read {found:?}");
        version = new_version;
    }
    Ok(())
}

/// Concurrent compare-and-swap increments of a counter add up to the right total.
pub(super) async fn no_update_is_lost(case: &Case<'_>) -> CheckResult {
    let key = case.key("counter");
    let writers = (0..WRITERS).map(|_| async {
        let store = case.connect().await?;
        for _ in 0..INCREMENTS {
            increment(store.as_ref(), &key).await?;
        }
        Ok::<_, Violation>(())
    });
    try_join_all(writers).await?;
    let (count, _) = read_counter(case.store.as_ref(), &key).await?;
    ensure!(count == WRITERS * INCREMENTS, "incremented {} times, counted {count}", WRITERS * INCREMENTS);
    Ok(())
}

async fn increment(store: &dyn MetadataStore, key: &str) -> CheckResult {
    loop {
        let (count, version) = read_counter(store, key).await?;
        let value = json(&(count + 1).to_string());
        match commit(store, Commit::put(key, value, version)).await {
            Err(StoreError::Conflict(_)) => {}
            other => return Ok(other.map(|_version| ())?),
        }
    }
}

async fn read_counter(store: &dyn MetadataStore, key: &str) -> Result<(u32, Version), Violation> {
    let Some(record) = get(store, key, Version::ABSENT).await? else { return Ok((0, Version::ABSENT)) };
    let text: Result<String, _> = serde_json::from_slice(&record.value);
    let count = text.ok().and_then(|text| text.parse().ok());
    let count = count.ok_or_else(|| Violation::new(format!("invalid counter: {record:?}")))?;
    Ok((count, record.version))
}
