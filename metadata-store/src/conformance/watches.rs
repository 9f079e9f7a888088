//! Checks of watches.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join;
use rand::{RngExt as _, rngs::StdRng};

use super::case::{
    Case, CheckResult, RETRY_DELAY, Violation, delete, ensure, json, next_item, next_revision, put, watch,
};
use crate::{Event, Revision, StoreError, Version, Write};

/// Number of revisions that a check writes.
const REVISIONS: u32 = 120;
/// More revisions than other clients could write to the store during a check.
const FUTURE_REVISION_OFFSET: u64 = 1 << 30;
/// Number of distinct keys.
const KEY_COUNT: u32 = 12;

/// Writes random batches and predicts the watch events for each.
struct Writer {
    rng: StdRng,
    versions: BTreeMap<String, Version>,
    batch_count: u32,
}

impl Writer {
    fn new(case: &Case<'_>) -> Writer {
        Writer { rng: case.rng(), versions: BTreeMap::new(), batch_count: 0 }
    }

    fn batch(&mut self, case: &Case<'_>) -> Vec<Write> {
        self.batch_count += 1;
        let size = self.rng.random_range(1..6);
        let names: std::collections::BTreeSet<u32> =
            (0..size).map(|_| self.rng.random_range(0..KEY_COUNT)).collect();
        let mut writes = Vec::new();
        for name in names {
            let key = case.key(&format!("{name:02}"));
            let is_delete = self.versions.contains_key(&key) && self.rng.random_ratio(1, 3);
            writes.push(if is_delete {
                delete(&key)
            } else {
                put(&key, &format!("{} of {name}", self.batch_count))
            });
        }
        writes
    }

    /// Writes a batch and returns the revision that a watch must deliver.
    async fn write(&mut self, case: &Case<'_>) -> Result<Revision, Violation> {
        let writes = self.batch(case);
        let version = case.write(writes.clone()).await?;
        let events = writes.into_iter().map(|write| self.event(write, version)).collect();
        Ok(Revision { version, events })
    }

    fn event(&mut self, write: Write, version: Version) -> Event {
        let (key, value): (String, Option<Bytes>) = match write {
            Write::Put { key, value } => (key, Some(value)),
            Write::Delete { key } => (key, None),
        };
        let previous = match value {
            Some(_) => self.versions.insert(key.clone(), version),
            None => self.versions.remove(&key),
        };
        Event { key, value, previous: previous.unwrap_or_default() }
    }
}

fn sorted(mut revision: Revision) -> Revision {
    revision.events.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    revision
}

/// Checks that the watch delivered exactly the revisions that were written.
fn check_revisions(actual: &[Revision], expected: &[Revision]) -> CheckResult {
    for (index, (actual, expected)) in actual.iter().zip(expected).enumerate() {
        let actual = sorted(actual.clone());
        ensure!(
            actual == *expected,
            "revision number {index} of the watch is {actual:?}, expected {expected:?}"
        );
    }
    ensure!(actual.len() == expected.len(), "{} revisions written, {} watched", expected.len(), actual.len());
    Ok(())
}

/// One watch stays open while the writer runs.
pub(super) async fn watch_delivers_revisions_once_in_order(case: &Case<'_>) -> CheckResult {
    let first = case.put(&case.key("first"), "x").await?;
    let mut events = watch(case.store.as_ref(), &case.prefix, first.next()).await?;
    let write = async {
        let mut writer = Writer::new(case);
        let mut expected = Vec::new();
        for _ in 0..REVISIONS {
            expected.push(writer.write(case).await?);
        }
        let last = case.put(&case.key("last"), "x").await?;
        Ok::<_, Violation>((expected, last))
    };
    let read = async {
        let mut actual = Vec::new();
        let last = case.key("last");
        loop {
            let revision = next_revision(&mut events).await?;
            if revision.events.iter().any(|event| event.key == last) {
                return Ok((actual, revision.version));
            }
            actual.push(revision);
        }
    };
    let ((expected, last), (actual, end)) = try_join(write, read).await?;
    ensure!(last == end, "the last revision is {last}, watched at {end}");
    check_revisions(&actual, &expected)
}

/// A watch can resume from any retained revision, including after a backend crash.
pub(super) async fn watch_resumes_without_gaps_or_repeats(case: &Case<'_>) -> CheckResult {
    let first = case.put(&case.key("first"), "x").await?;
    let write = async {
        let mut writer = Writer::new(case);
        let mut expected = Vec::new();
        for _ in 0..REVISIONS / 2 {
            expected.push(writer.write(case).await?);
        }
        case.harness.crash().await?;
        let after_crash = case.reconnected().await?;
        for _ in REVISIONS / 2..REVISIONS {
            expected.push(writer.write(&after_crash).await?);
        }
        Ok::<_, Violation>(expected)
    };
    let (expected, actual) = try_join(write, follow(case, first.next(), REVISIONS as usize)).await?;
    check_revisions(&actual, &expected)?;
    let middle = REVISIONS as usize / 3;
    let from = expected[middle].version;
    let store = case.connect().await?;
    let mut events = watch(store.as_ref(), &case.prefix, from).await?;
    let actual = next_revision(&mut events).await?;
    ensure!(actual.version == from, "a watch from {from} begins at {}", actual.version);
    Ok(())
}

/// Collects `count` revisions as a service would, reopening the watch after the last revision whenever it
/// ends. Also drops each watch after a few revisions.
async fn follow(case: &Case<'_>, from: Version, count: usize) -> Result<Vec<Revision>, Violation> {
    let mut actual: Vec<Revision> = Vec::new();
    let mut from: Version = from;
    while actual.len() < count {
        let store = case.connect().await?;
        let mut events = match store.watch(&case.prefix, from).await {
            Err(error) if error.is_transient() => {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            other => other?,
        };
        for _ in 0..17 {
            match next_item(&mut events).await? {
                Some(Ok(revision)) => {
                    from = revision.version.next();
                    actual.push(revision);
                }
                Some(Err(error)) if !error.is_transient() => return Err(error.into()),
                _ended => break,
            }
            if actual.len() >= count {
                break;
            }
        }
    }
    Ok(actual)
}

pub(super) async fn watch_from_now_sees_only_new_writes(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    case.put(&key, "before").await?;
    let mut events = watch(case.store.as_ref(), &case.prefix, Version::ABSENT).await?;
    let version = case.put(&key, "after").await?;
    let actual = next_revision(&mut events).await?;
    ensure!(actual.version == version, "written at {version}, watched at {}", actual.version);
    let value = actual.events.first().and_then(|event| event.value.clone());
    ensure!(value == Some(json("after")), "written \"after\", watched {value:?}");
    Ok(())
}

/// The watch must fail with `TooOld` instead of skipping revisions.
pub(super) async fn watch_from_compacted_revision_fails(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    let old = case.put(&key, "old").await?;
    for number in 0..5 {
        case.put(&key, &number.to_string()).await?;
    }
    let last = case.put(&key, "last").await?;
    case.harness.compact(last).await?;
    let newest = case.put(&key, "newest").await?;
    let error = watch_error(case, old).await?;
    let is_too_old = matches!(error, Some(StoreError::TooOld { .. }));
    ensure!(is_too_old, "a watch from {old}, which is compacted, returned {error:?}");
    let store = case.connect().await?;
    let mut events = watch(store.as_ref(), &case.prefix, newest).await?;
    let actual = next_revision(&mut events).await?.version;
    ensure!(actual == newest, "a watch from {newest}, which is retained, begins at {actual}");
    Ok(())
}

/// Returns the error, if any, of a watch that starts at `from`.
async fn watch_error(case: &Case<'_>, from: Version) -> Result<Option<StoreError>, Violation> {
    let store = case.connect().await?;
    let mut events = match watch(store.as_ref(), &case.prefix, from).await {
        Ok(events) => events,
        Err(error) => return Ok(Some(error)),
    };
    // Give a watch that does not fail an event to deliver.
    case.put(&case.key("later"), "x").await?;
    Ok(next_item(&mut events).await?.and_then(Result::err))
}

/// A store restored from a backup is behind its watchers, which would miss all changes until it reaches their
/// revision.
pub(super) async fn watch_from_future_revision_fails(case: &Case<'_>) -> CheckResult {
    let newest = case.put(&case.key("thing"), "x").await?;
    let future_version = Version(newest.0 + FUTURE_REVISION_OFFSET);
    let error = watch_error(case, future_version).await?;
    let is_too_old = matches!(error, Some(StoreError::TooOld { .. }));
    ensure!(is_too_old, "a watch from {future_version}, while {newest} is the newest, returned {error:?}");
    Ok(())
}
