//! Backends with one deliberate bug each, which the conformance suite must detect.

mod commits;
mod reads;
mod watches;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use async_trait::async_trait;
use metadata_store::{
    Commit, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Watch, conformance,
};

use crate::harness::EmbeddedHarness;

/// A bug injected into a backend. Methods that are not overridden behave correctly.
#[async_trait]
pub(crate) trait Bug: Send + Sync {
    async fn get(
        &self,
        store: &dyn MetadataStore,
        key: &str,
        at_least: Version,
    ) -> Result<Option<Record>, StoreError> {
        store.get(key, at_least).await
    }

    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        store.page(scan, token).await
    }

    async fn commit(&self, store: &dyn MetadataStore, commit: Commit) -> Result<Version, StoreError> {
        store.commit(commit).await
    }

    async fn watch(
        &self,
        store: &dyn MetadataStore,
        prefix: &str,
        from: Version,
    ) -> Result<Watch, StoreError> {
        store.watch(prefix, from).await
    }

    /// Whether a crash loses the last acknowledged write.
    fn loses_log_tail(&self) -> bool {
        false
    }
}

/// A correct backend wrapped in a [`Bug`].
pub(crate) struct BrokenStore {
    pub(crate) store: Arc<dyn MetadataStore>,
    pub(crate) bug: Arc<dyn Bug>,
}

#[async_trait]
impl MetadataStore for BrokenStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.bug.get(self.store.as_ref(), key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.bug.page(self.store.as_ref(), scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        self.bug.commit(self.store.as_ref(), commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.bug.watch(self.store.as_ref(), prefix, from).await
    }
}

/// A counter that fires on every nth call.
#[derive(Default)]
pub(crate) struct CallCounter(AtomicUsize);

impl CallCounter {
    pub(crate) fn every_nth(&self, n: usize) -> bool {
        (self.0.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(n)
    }
}

/// Asserts that the named check exists and fails with `bug`.
pub(crate) async fn assert_check_fails(check: &str, bug: impl Bug + 'static) {
    let report = conformance::run_only(&EmbeddedHarness::broken(bug).await, 1, |name| name == check).await;
    assert_eq!(report.outcomes.len(), 1, "no check is named {check}");
    let violation = report.outcomes[0].violation.as_deref();
    let message = violation.unwrap_or_else(|| panic!("the suite missed the bug: {report}"));
    assert!(!message.starts_with("the harness failed"), "{message}");
}

/// Generates one test per `name: bug => check` entry, which asserts that the check detects the bug.
macro_rules! detection_tests {
    ($($test:ident: $bug:expr => $check:ident),* $(,)?) => {
        $(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                crate::broken::assert_check_fails(stringify!($check), $bug).await;
            }
        )*
    };
}
pub(crate) use detection_tests;
