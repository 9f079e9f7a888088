//! Tests that undeclared keys are refused and found.

use std::sync::Arc;

use bytes::Bytes;
use metadata_store::{LazyStore, MetadataStore, StoreError, conformance::Harness as _};

use crate::harness::EmbeddedHarness;

mod suite {
    metadata_store::declare_records! {
        namespace "suite";

        /// A prefix.
        ITEMS = "items/", RollBack, Restore;
        /// One key.
        SETTING = "setting", Keep, Restore;
    }
}

const DECLARED: [&str; 4] = ["/suite/cluster/identity", "/suite/items/a", "/suite/items/b/c", suite::SETTING];
const UNDECLARED: [&str; 4] = ["/suite/a", "/suite/items", "/suite/items0", "/suite/settings"];
const VALUE: Bytes = Bytes::from_static(b"{}");

async fn fill(harness: &EmbeddedHarness) -> Arc<dyn MetadataStore> {
    let store = harness.connect().await.unwrap();
    for key in DECLARED {
        store.create(key, VALUE).await.unwrap();
    }
    store
}

#[tokio::test]
async fn debug_build_refuses_undeclared_keys() {
    let harness = EmbeddedHarness::start().await;
    let store = LazyStore::declared(&suite::LAYOUT);
    store.attach(fill(&harness).await);

    store.create("/suite/items/new", VALUE).await.unwrap();
    for key in UNDECLARED {
        let is_refused = matches!(store.create(key, VALUE).await, Err(StoreError::Invalid { .. }));
        assert_eq!(is_refused, cfg!(debug_assertions), "{key}");
    }
}

#[tokio::test]
async fn scan_finds_an_undeclared_key_at_any_position() {
    let harness = EmbeddedHarness::start().await;
    let store = fill(&harness).await;

    assert_eq!(suite::LAYOUT.first_undeclared(&*store).await.unwrap(), None);
    for key in UNDECLARED {
        let version = store.create(key, VALUE).await.unwrap();
        assert_eq!(suite::LAYOUT.first_undeclared(&*store).await.unwrap().as_deref(), Some(key));
        store.compare_and_delete(key, version).await.unwrap();
    }
}
