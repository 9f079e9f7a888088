//! Keeps the object versions that a restore in place removes, so that `photon storage orphan` finds them.

use std::collections::VecDeque;

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_proto::v1::PreserveVersionRequest;
use lightningstor_records::rules::locks::Lock;
use metadata_store::{MetadataStore, Record};
use photon_runtime::output::remark;

use crate::{
    backup::objects::{
        client::Client,
        records::{self, Bucket, Head, Item, PREFIX, Pages},
    },
    restore::{Cloud, Source},
};

const CONCURRENCY: usize = 32;

/// Turns each live version or lock that the backup lacks into an orphan. Orphans of an earlier restore that
/// this backup brings back are dropped.
///
/// A failure is only a warning, because a restore must work in a damaged cloud.
pub(in crate::restore) async fn preserve_newer(source: &Source<'_>, cloud: &Cloud<'_>) -> Result<()> {
    let live = cloud.stores.open(PREFIX).await?;
    let saved = source.records.open(PREFIX).await?;
    let client = Client::new(&cloud.context()?)?;
    let work = async {
        send_differences(&client, &*live, &*saved, false).await?;
        send_differences(&client, &*saved, &*live, true).await
    };
    if let Err(error) = work.await {
        remark(&format!(
            "Warning: `photon storage orphan list` may lack newer objects: {error:#}. They are in the \
             before-restore backup: photon restore FILE --bucket NAME --as NEW"
        ));
    }
    Ok(())
}

/// Calls `PreserveVersion` for the versions of `store` that `other` lacks.
async fn send_differences(
    client: &Client,
    store: &dyn MetadataStore,
    other: &dyn MetadataStore,
    is_cancelled: bool,
) -> Result<()> {
    for bucket in records::buckets(store).await? {
        let send = async |item: Item| {
            if is_absent(other, &bucket, &item).await? {
                let request = PreserveVersionRequest { version: Some(item.to_proto(&bucket)), is_cancelled };
                client
                    .call(
                        request,
                        |mut service, request| async move { service.preserve_version(request).await },
                    )
                    .await?;
            }
            anyhow::Ok(())
        };
        for is_current in [true, false] {
            let prefix = bucket.prefix(is_current);
            let mut pages = Pages::new(store, &prefix);
            let mut cursor = Cursor { pages: Pages::new(other, &prefix), page: VecDeque::new() };
            while let Some(page) = pages.next().await? {
                let mut changed = Vec::new();
                for record in page {
                    if !cursor.contains(&record).await? {
                        changed.push(Bucket::item(record, is_current));
                    }
                }
                stream::iter(changed).map(&send).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
            }
        }
    }
    Ok(())
}

/// Whether `store` lacks a version or its lock. Delete markers hold nothing to recover.
async fn is_absent(store: &dyn MetadataStore, bucket: &Bucket, item: &Item) -> Result<bool> {
    let head = item.head()?;
    if head.summary.is_marker {
        return Ok(false);
    }
    for is_current in [true, false] {
        let key = bucket.record_key(&item.key, &head, is_current);
        let other = records::get(store, &key).await?.as_ref().map(records::decode_head).transpose()?;
        if let Some(other) = other.filter(|other| is_same_version(other, &head)) {
            let lock = head.details.lock.unwrap_or_default();
            return Ok(lock != Lock::default() && Some(lock) != other.details.lock);
        }
    }
    Ok(true)
}

fn is_same_version(first: &Head, second: &Head) -> bool {
    first.summary.is_same_write(&second.summary)
        && first.summary.sequence == second.summary.sequence
        && first.summary.nonce == second.summary.nonce
}

/// One side of a merge join.
struct Cursor<'a> {
    pages: Pages<'a>,
    page: VecDeque<Record>,
}

impl Cursor<'_> {
    /// Whether the scan has an equal record. Calls must be in key order.
    async fn contains(&mut self, record: &Record) -> Result<bool> {
        loop {
            while self.page.pop_front_if(|first| first.key < record.key).is_some() {}
            if let Some(first) = self.page.front() {
                return Ok(first.key == record.key && first.value == record.value);
            }
            let Some(page) = self.pages.next().await? else { return Ok(false) };
            self.page = page.into();
        }
    }
}
