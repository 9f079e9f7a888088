//! A store and records for tests.

use std::{sync::Arc, time::Duration};

use metadata_store::{EmbeddedStore, Entity, LazyStore, Namespace};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use uuid::Uuid;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
const NAMESPACE: Namespace = Namespace { name: "shop", prefix: "/shop/" };

/// Opens an embedded store whose keys start with `/shop/`.
pub(crate) async fn store(dir: &TempDir) -> LazyStore {
    let store = EmbeddedStore::open(&dir.path().join("metadata"), NAMESPACE, TIMEOUT).await;
    LazyStore::over(Arc::new(store.unwrap()))
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) label: Option<Label>,
    pub(crate) sizes: Vec<Size>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub(crate) color: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Size {
    pub(crate) id: Uuid,
    pub(crate) price: u32,
}

impl Entity for Item {
    const KIND: &'static str = "Item";
    const SCHEMA: u32 = 1;
}

/// Returns an item with only its name set.
pub(crate) fn item(name: &str) -> Item {
    Item { name: name.to_owned(), ..Item::default() }
}
