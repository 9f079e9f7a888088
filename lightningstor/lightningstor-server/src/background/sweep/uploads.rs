//! Cleans up after completed and aborted multipart uploads.

use futures::future::try_join_all;
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Write};
use uuid::Uuid;

use super::{RECORDS_MAX, SweepError, Sweeper};
use crate::{
    accounting::usage::Usage,
    commits::Change,
    metadata::{head::Head, keys, records::EndedUploadRecord},
    storage::data::release_data,
};

/// Uploads are swept in shared commits, to keep up with clients that abort many.
const CONCURRENT_UPLOADS: usize = 64;

impl Sweeper {
    /// Deletes the part records of completed and aborted uploads. The data of parts that no object adopted
    /// becomes garbage.
    pub(super) async fn sweep_uploads(&self) -> Result<(), SweepError> {
        let mut token = None;
        loop {
            let page = self.store.scan(keys::ENDED_UPLOADS, CONCURRENT_UPLOADS, token.as_ref()).await?;
            try_join_all(page.records.iter().map(|record| self.sweep_upload(record))).await?;
            token = page.next;
            if token.is_none() {
                return Ok(());
            }
        }
    }

    async fn sweep_upload(&self, record: &Record) -> Result<(), SweepError> {
        let ended: EndedUploadRecord = record.decode()?;
        let id = record.key.get(keys::ENDED_UPLOADS.len()..).and_then(|id| id.parse().ok());
        let grace = std::time::Duration::from_secs(super::GRACE_S);
        let is_due = photon_records::is_due(ended.due_unix_s * 1_000, self.due_until() * 1_000, grace);
        if let Some(id) = id.filter(|_| is_due) {
            while self.sweep_parts(id, &ended.adopted).await? {}
            let writes = vec![Write::Delete { key: record.key.clone() }];
            self.commits.commit(Change { writes, ..Change::default() }).await?;
        }
        Ok(())
    }

    /// Deletes one page of an upload's parts. Returns whether there were any.
    async fn sweep_parts(&self, upload: Uuid, adopted: &[u16]) -> Result<bool, SweepError> {
        let scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::parts(upload)) };
        let page = self.store.page(&scan, None).await?;
        let mut change = Change::default();
        for part in &page.records {
            let is_adopted = keys::part_number(&part.key).is_some_and(|number| adopted.contains(&number));
            let head = Head::decode(&part.value).map_err(StoreError::from)?;
            if let Some((bucket, _)) = Usage::for_part(&head) {
                change.charge(bucket, -head.footprint());
            }
            if !is_adopted {
                release_data(&head, &mut change);
                change.remove_part_usage(&head);
            }
            change.compares.push(Compare { key: part.key.clone(), version: part.version });
            change.writes.push(Write::Delete { key: part.key.clone() });
        }
        // A deleted bucket has no usage rows. Do not recreate them.
        if let Some((bucket, _)) = change.usage.first()
            && self.store.scan(&keys::usage(*bucket), 1, None).await?.records.is_empty()
        {
            change.usage.clear();
            change.charges.clear();
        }
        if !change.writes.is_empty() {
            self.commits.commit(change).await?;
        }
        Ok(!page.records.is_empty())
    }
}
