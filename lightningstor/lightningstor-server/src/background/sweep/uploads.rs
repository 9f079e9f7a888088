//! Cleans up after completed and aborted multipart uploads.

use std::{collections::HashMap, time::Duration};

use futures::future::try_join_all;
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Write};
use photon_records::scan_all;
use uuid::Uuid;

use super::{RECORDS_MAX, SweepError, Sweeper};
use crate::{
    accounting::{budgets::Footprint, usage::Usage},
    commits::{Change, CommitError},
    metadata::{
        head::Head,
        keys,
        records::{BucketRecord, EndedUploadRecord},
    },
    storage::data::release_data,
};

/// Uploads are swept in shared commits, to keep up with clients that abort many.
const CONCURRENT_UPLOADS: usize = 64;

/// For each existing bucket, a compare that fails once it is deleted.
pub(crate) type BucketGuards = HashMap<Uuid, Compare>;

impl Sweeper {
    /// Deletes the part records of completed and aborted uploads. The data of parts that no object adopted
    /// becomes garbage.
    pub(super) async fn sweep_uploads(&self) -> Result<(), SweepError> {
        let mut token = None;
        loop {
            let page = self.store.scan(keys::ENDED_UPLOADS, CONCURRENT_UPLOADS, token.as_ref()).await?;
            let mut due = Vec::new();
            for record in &page.records {
                due.extend(self.due_upload(record)?.map(|(id, ended)| (record, id, ended)));
            }
            if !due.is_empty() {
                // Read after the page, so that a missing bucket cannot be a new one.
                let buckets = self.bucket_guards().await?;
                let sweeps =
                    due.iter().map(|(record, id, ended)| self.sweep_upload(record, *id, ended, &buckets));
                try_join_all(sweeps).await?;
            }
            token = page.next;
            if token.is_none() {
                return Ok(());
            }
        }
    }

    /// Decodes the record of an upload whose grace period is over.
    fn due_upload(&self, record: &Record) -> Result<Option<(Uuid, EndedUploadRecord)>, StoreError> {
        let ended: EndedUploadRecord = record.decode()?;
        let id = record.key.get(keys::ENDED_UPLOADS.len()..).and_then(|id| id.parse().ok());
        let grace = Duration::from_secs(super::GRACE_S);
        let is_due = photon_records::is_due(ended.due_unix_s * 1_000, self.due_until() * 1_000, grace);
        Ok(id.filter(|_| is_due).map(|id| (id, ended)))
    }

    pub(crate) async fn bucket_guards(&self) -> Result<BucketGuards, StoreError> {
        let guards = scan_all(&self.store, &Scan::under(keys::BUCKETS), |record| {
            let bucket: BucketRecord = record.decode()?;
            Ok((bucket.id, Compare { key: record.key.clone(), version: record.version }))
        })
        .await?;
        Ok(guards.into_iter().collect())
    }

    async fn sweep_upload(
        &self,
        record: &Record,
        id: Uuid,
        ended: &EndedUploadRecord,
        buckets: &BucketGuards,
    ) -> Result<(), SweepError> {
        loop {
            match self.sweep_parts(id, &ended.adopted, buckets).await {
                Ok(true) => {}
                Ok(false) => break,
                // The bucket has changed, or another process sweeps too. The next sweep continues.
                Err(SweepError::Refused(CommitError::Conflict(_))) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        let writes = vec![Write::Delete { key: record.key.clone() }];
        self.commits.commit(Change { writes, ..Change::default() }).await?;
        Ok(())
    }

    /// Deletes one page of an upload's parts. Returns whether there were any.
    pub(crate) async fn sweep_parts(
        &self,
        upload: Uuid,
        adopted: &[u16],
        buckets: &BucketGuards,
    ) -> Result<bool, SweepError> {
        let scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::parts(upload)) };
        let page = self.store.page(&scan, None).await?;
        let mut change = Change::default();
        for part in &page.records {
            let is_adopted = keys::part_number(&part.key).is_some_and(|number| adopted.contains(&number));
            let head = Head::decode(&part.value).map_err(StoreError::from)?;
            if let Some((bucket, _)) = Usage::for_part(&head) {
                change.charge(bucket, -Footprint::of(&head));
            }
            if !is_adopted {
                release_data(&head, &mut change);
                change.remove_part_usage(&head);
            }
            change.compares.push(Compare { key: part.key.clone(), version: part.version });
            change.writes.push(Write::Delete { key: part.key.clone() });
        }
        // A deleted bucket has no usage rows. Do not recreate them.
        if let Some(guard) = change.usage.first().and_then(|(bucket, _)| buckets.get(bucket)) {
            change.compares.push(guard.clone());
        } else {
            change.usage.clear();
            change.charges.clear();
        }
        if !change.writes.is_empty() {
            self.commits.commit(change).await?;
        }
        Ok(!page.records.is_empty())
    }
}
