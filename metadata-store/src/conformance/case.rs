//! The fixture of a conformance test: its own prefix, stores on it and realistic timeouts.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{Cause, Harness, MetadataStore, StoreError, Version};
use crate::{Commit, IdempotencyId, Record, Revision, Watch, Write, error::error_chain};

/// How long transient errors are retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(45);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(25);
/// How long to wait for a watch event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The failure message of a check.
#[derive(Debug)]
pub(super) struct Violation(String);

pub(super) type CheckResult = Result<(), Violation>;

impl Violation {
    pub(super) fn new(message: impl Into<String>) -> Violation {
        Violation(message.into())
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<StoreError> for Violation {
    fn from(error: StoreError) -> Violation {
        Violation(format!("unexpected error: {}", error_chain(&error)))
    }
}

impl From<Cause> for Violation {
    fn from(error: Cause) -> Violation {
        Violation(format!("the harness failed: {}", error_chain(error.as_ref())))
    }
}

/// Fails the check with a formatted message unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::conformance::case::Violation::new(format!($($message)+)));
        }
    };
}
pub(super) use ensure;

/// The context of one running check.
pub(super) struct Case<'a> {
    pub(super) harness: &'a dyn Harness,
    /// A store that was connected when the check started.
    pub(super) store: Arc<dyn MetadataStore>,
    /// The key prefix, unique to this check and run.
    pub(super) prefix: String,
    seed: u64,
}

impl<'a> Case<'a> {
    pub(super) async fn new(
        harness: &'a dyn Harness,
        seed: u64,
        promise: &str,
    ) -> Result<Case<'a>, Violation> {
        let run_id = Uuid::new_v4().simple();
        let prefix = format!("{}conformance/{run_id}/{promise}/", harness.namespace().prefix);
        Ok(Case { store: harness.connect().await?, harness, prefix, seed })
    }

    pub(super) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub(super) fn rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.seed)
    }

    /// Opens another store on the same data.
    pub(super) async fn connect(&self) -> Result<Arc<dyn MetadataStore>, Violation> {
        Ok(self.harness.connect().await?)
    }

    /// Returns a copy of the case with a newly connected store.
    pub(super) async fn reconnected(&self) -> Result<Case<'a>, Violation> {
        let store = self.connect().await?;
        let prefix = self.prefix.clone();
        Ok(Case { harness: self.harness, store, prefix, seed: self.seed })
    }

    pub(super) async fn put(&self, key: &str, value: &str) -> Result<Version, Violation> {
        self.write(vec![put(key, value)]).await
    }

    /// Commits writes without compares.
    pub(super) async fn write(&self, writes: Vec<Write>) -> Result<Version, Violation> {
        Ok(commit(self.store.as_ref(), unconditional(writes)).await?)
    }

    pub(super) async fn get(&self, key: &str) -> Result<Option<Record>, Violation> {
        get(self.store.as_ref(), key, Version::ABSENT).await
    }

    /// Reads every record under the case's prefix at the latest revision.
    pub(super) async fn scan_all(&self) -> Result<Vec<Record>, Violation> {
        scan_all(self.store.as_ref(), &self.prefix, 0).await
    }
}

/// Builds a commit with a random idempotency id and no compares.
pub(super) fn unconditional(writes: Vec<Write>) -> Commit {
    Commit { writes, idempotency_id: Some(IdempotencyId::random()), ..Commit::default() }
}

pub(super) fn put(key: &str, value: &str) -> Write {
    Write::Put { key: key.to_owned(), value: json(value) }
}

pub(super) fn delete(key: &str) -> Write {
    Write::Delete { key: key.to_owned() }
}

/// Quotes `text` as a JSON string, without escaping.
pub(super) fn json(text: &str) -> Bytes {
    Bytes::from(format!("\"{text}\""))
}

/// Commits, resending the same commit after transient errors and unknown outcomes.
pub(super) async fn commit(store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match store.commit(commit.clone()).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            other => return other,
        }
    }
}

pub(super) async fn get(
    store: &dyn MetadataStore,
    key: &str,
    at_least: Version,
) -> Result<Option<Record>, Violation> {
    retry_read(|| store.get(key, at_least)).await
}

pub(super) async fn revision(store: &dyn MetadataStore, prefix: &str) -> Result<Version, Violation> {
    retry_read(|| store.revision(prefix)).await
}

async fn retry_read<T, F: Future<Output = Result<T, StoreError>>>(
    read: impl Fn() -> F,
) -> Result<T, Violation> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match read().await {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            other => return Ok(other?),
        }
    }
}

/// Reads every record under `prefix` in pages of `limit`, and checks that all pages have the same revision.
pub(super) async fn scan_all(
    store: &dyn MetadataStore,
    prefix: &str,
    limit: usize,
) -> Result<Vec<Record>, Violation> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut records = Vec::new();
    let mut token = None;
    let mut revision = None;
    loop {
        let page = match store.scan(prefix, limit, token.as_ref()).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            other => other?,
        };
        let first = *revision.get_or_insert(page.revision);
        ensure!(page.revision == first, "a page of revision {} follows one of {first}", page.revision);
        ensure!(
            limit == 0 || page.records.len() <= limit,
            "{} records, limit is {limit}",
            page.records.len()
        );
        records.extend(page.records);
        token = page.next;
        if token.is_none() {
            return Ok(records);
        }
    }
}

/// Returns the watch's next item, skipping progress notifications.
pub(super) async fn next_item(watch: &mut Watch) -> Result<Option<Result<Revision, StoreError>>, Violation> {
    let next_change = async {
        loop {
            match watch.next().await {
                Some(Ok(revision)) if revision.events.is_empty() => {}
                other => return other,
            }
        }
    };
    let timeout_error =
        |_elapsed| Violation::new(format!("no event came within {} s", EVENT_TIMEOUT.as_secs()));
    timeout(EVENT_TIMEOUT, next_change).await.map_err(timeout_error)
}

/// Opens a watch, retrying transient errors.
pub(super) async fn watch(
    store: &dyn MetadataStore,
    prefix: &str,
    from: Version,
) -> Result<Watch, StoreError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match store.watch(prefix, from).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            other => return other,
        }
    }
}

/// Returns the next revision with events. An error or the end of the watch fails the check.
pub(super) async fn next_revision(watch: &mut Watch) -> Result<Revision, Violation> {
    let next = next_item(watch).await?;
    let next = next.ok_or_else(|| Violation::new("the watch ended without an error"))?;
    Ok(next?)
}
