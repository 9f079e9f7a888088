//! Lists a zone's change log, newest first.
//!
//! Sequence numbers have no gaps, so a page is read by key. The page token is the next sequence number to
//! read.

use flashdns_proto::v1;
use futures::{StreamExt as _, TryStreamExt as _};
use metadata_store::{MetadataStore as _, Version};
use photon_runtime::advice::invalid_field;
use tonic::Status;

use super::{Api, page_size, status, wire, zone_name};
use crate::metadata::{
    decode, keys,
    records::{ChangeRecord, Id},
};

/// Maximum number of changes per page. It is low because an entry may be large.
const PAGE_MAX: usize = 100;
/// Size limit of a page. The last entry may exceed it.
const PAGE_BYTES_MAX: usize = 2 << 20;
const READ_CONCURRENCY: usize = 8;

/// One page of a zone's log.
pub(super) async fn list(
    api: &Api,
    request: v1::ListChangesRequest,
) -> Result<v1::ListChangesResponse, Status> {
    let zone = api.editor.zone(&zone_name(&request.zone)?).await?.zone;
    let newest = start_sequence(&request.page_token, zone.change_seq)?;
    let size = page_size(request.page_size, 20, PAGE_MAX) as u64;
    let sequences = (1..=newest).rev().take_while(|sequence| newest - sequence < size);
    let mut entries = futures::stream::iter(sequences)
        .map(|sequence| async move { Ok::<_, Status>((sequence, read_entry(api, zone.id, sequence).await?)) })
        .buffered(READ_CONCURRENCY);
    let mut page = v1::ListChangesResponse::default();
    let mut bytes = 0;
    let mut oldest = newest + 1;
    while let Some((sequence, entry)) = entries.try_next().await? {
        oldest = sequence;
        // A project's zone keeps only its latest changes.
        let Some((record, size)) = entry else { return Ok(page) };
        bytes += size;
        page.changes.push(wire::change(record));
        if bytes > PAGE_BYTES_MAX {
            break;
        }
    }
    if oldest > 1 && newest > 0 {
        page.next_page_token = (oldest - 1).to_string();
    }
    Ok(page)
}

/// Returns the sequence number at which a page starts.
fn start_sequence(token: &str, newest: u64) -> Result<u64, Status> {
    if token.is_empty() {
        return Ok(newest);
    }
    let invalid_token = || invalid_field("page_token", "invalid for this list; start again without it");
    let sequence: u64 = token.parse().map_err(|_malformed| invalid_token())?;
    if (1..=newest).contains(&sequence) { Ok(sequence) } else { Err(invalid_token()) }
}

async fn read_entry(api: &Api, zone: Id, sequence: u64) -> Result<Option<(ChangeRecord, usize)>, Status> {
    let result = api.editor.store().get(&keys::change(zone, sequence), Version(0)).await;
    let Some(record) = result.map_err(|error| status::store(&error))? else { return Ok(None) };
    let change = decode(&record).map_err(|error| status::store(&error))?;
    Ok(Some((change, record.value.len())))
}
