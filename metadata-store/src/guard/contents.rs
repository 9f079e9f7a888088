//! Finds out whether a store has any resources.

use crate::{MetadataStore, Namespace, Scan, StoreError, Version, prefix_end};

/// Prefixes that nodes and backups write automatically. They are ignored, so that one misconfigured node
/// cannot make an empty store acceptable to the others.
const BOOKKEEPING: [&str; 6] = ["backups/", "cluster/", "hosts/", "leases/", "machines/", "stats/"];

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Contents {
    pub(super) has_records: bool,
    /// Whether any record is outside [`BOOKKEEPING`].
    pub(super) has_resources: bool,
    pub(super) revision: Version,
}

impl Contents {
    /// Reads one key of each bookkeeping directory, and at most one more.
    pub(super) async fn read(store: &dyn MetadataStore, namespace: Namespace) -> Result<Self, StoreError> {
        let bookkeeping = BOOKKEEPING.map(|dir| format!("{}{dir}", namespace.prefix));
        let mut scan = Scan { limit: 1, value_bytes_max: Some(0), ..Scan::under(namespace.prefix) };
        let mut contents = Self::default();
        loop {
            let page = store.page(&scan, None).await?;
            contents.revision = page.revision;
            let Some(record) = page.records.first() else {
                let Some(next) = page.next else { return Ok(contents) };
                scan.from = next.start.into();
                continue;
            };
            contents.has_records = true;
            let dir = bookkeeping.iter().find(|dir| record.key.starts_with(dir.as_str()));
            match dir.and_then(|dir| prefix_end(dir.as_bytes())) {
                Some(end) => scan.from = end.into(),
                None => return Ok(Self { has_resources: true, ..contents }),
            }
        }
    }
}
