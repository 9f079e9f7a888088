//! Scans that read every page.

use metadata_store::{LazyStore, MetadataStore as _, Record, Scan, StoreError};

/// Decodes all records of a scan.
pub async fn scan_all<T>(
    store: &LazyStore,
    scan: &Scan,
    decode: fn(&Record) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let mut items = Vec::new();
    let mut records = store.stream(scan.clone());
    while let Some(record) = records.try_next().await? {
        items.push(decode(&record)?);
    }
    Ok(items)
}

/// Returns the keys of a scan, without fetching the values.
pub async fn scan_keys(store: &LazyStore, scan: Scan) -> Result<Vec<String>, StoreError> {
    scan_all(store, &Scan { value_bytes_max: Some(0), ..scan }, |record| Ok(record.key.clone())).await
}
