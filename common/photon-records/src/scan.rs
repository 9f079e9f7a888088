//! Scans that read every page.

use metadata_store::{LazyStore, MetadataStore as _, Page, Record, Scan, StoreError};

/// Decodes all records of a scan.
///
/// # Errors
/// Those of the store and of `decode`.
pub async fn scan_all<T>(
    store: &LazyStore,
    scan: &Scan,
    decode: fn(&Record) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let (mut all, mut token) = (Vec::new(), None);
    loop {
        let Page { records, next, .. } = store.page(scan, token.as_ref()).await?;
        for found in &records {
            all.push(decode(found)?);
        }
        token = next;
        if token.is_none() {
            return Ok(all);
        }
    }
}

/// The keys of a scan, without fetching the values.
///
/// # Errors
/// Those of the store.
pub async fn scan_keys(store: &LazyStore, scan: Scan) -> Result<Vec<String>, StoreError> {
    scan_all(store, &Scan { value_bytes_max: Some(0), ..scan }, |found| Ok(found.key.clone())).await
}
