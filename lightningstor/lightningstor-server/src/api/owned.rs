//! Tenant-filtered listing of project resources.
//!
//! What a caller may not read is not there: it is neither found nor listed nor counted.

use metadata_store::{MetadataStore as _, Record, StoreError, Token};
use photon_projects::tenancy;

use crate::metadata::ServiceStore;

pub(super) type Caller = tenancy::Caller<tenancy::Storage>;

/// Reads the records of a page that are there for the caller. With them comes where the next page begins; nothing, if there
/// is none.
pub(super) async fn page(
    store: &ServiceStore,
    prefix: &str,
    (limit, mut token): (usize, Option<Token>),
    is_seen: impl Fn(&Record) -> Result<bool, StoreError>,
) -> Result<(Vec<Record>, String), StoreError> {
    let mut seen: Vec<Record> = Vec::new();
    loop {
        // One more than is shown, to know whether there is another page.
        let page = store.scan(prefix, limit + 1, token.as_ref()).await?;
        for record in page.records {
            if !is_seen(&record)? {
                continue;
            }
            match seen.last() {
                Some(last) if seen.len() == limit => {
                    let next = Token::behind(page.revision, &last.key).to_string();
                    return Ok((seen, next));
                }
                _ => seen.push(record),
            }
        }
        token = page.next;
        if token.is_none() {
            return Ok((seen, String::new()));
        }
    }
}
