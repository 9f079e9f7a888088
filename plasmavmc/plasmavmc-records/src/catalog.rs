//! The operator's changes to the catalog of images.

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

/// The cloud's catalog. Without a record, it is the release's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CatalogRecord {
    /// Empty: none.
    pub mirror: String,
    /// `None`: the release's entries.
    pub entries: Option<Vec<CatalogEntry>>,
}

impl Entity for CatalogRecord {
    const KIND: &'static str = "Catalog";
    const SCHEMA: u32 = 1;
}

/// An image that the cloud can download.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CatalogEntry {
    pub name: String,
    pub description: String,
    pub url: String,
    pub checksums_url: String,
}

impl CatalogEntry {
    pub fn new(name: &str, description: &str, url: &str, checksums_url: &str) -> Self {
        Self {
            name: name.to_owned(),
            description: description.to_owned(),
            url: url.to_owned(),
            checksums_url: checksums_url.to_owned(),
        }
    }
}
