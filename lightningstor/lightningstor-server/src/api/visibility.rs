//! Tenant-filtered listing of project resources.
//!
//! Resources that the caller may not read are hidden from lookups, listings and counts.

use metadata_store::{MetadataStore as _, Record, StoreError, Token};
use photon_projects::tenancy;

use crate::metadata::ServiceStore;

pub(super) type Caller = tenancy::Caller<tenancy::Storage>;

/// Reads a page of the records visible to the caller. Also returns the next page token, which is empty on the
/// last page.
pub(super) async fn page(
    store: &ServiceStore,
    prefix: &str,
    (limit, mut token): (usize, Option<Token>),
    is_visible: impl Fn(&Record) -> Result<bool, StoreError>,
) -> Result<(Vec<Record>, String), StoreError> {
    let mut records: Vec<Record> = Vec::new();
    loop {
        // Read one extra record to detect whether another page follows.
        let page = store.scan(prefix, limit + 1, token.as_ref()).await?;
        for record in page.records {
            if !is_visible(&record)? {
                continue;
            }
            match records.last() {
                Some(last) if records.len() == limit => {
                    let next = Token::after_key(page.revision, &last.key).to_string();
                    return Ok((records, next));
                }
                _ => records.push(record),
            }
        }
        token = page.next;
        if token.is_none() {
            return Ok((records, String::new()));
        }
    }
}
