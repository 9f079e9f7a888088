//! Puts object data back after the records have been restored.
//!
//! Only lost blocks are written, under the data IDs in the records. No record changes, so every version keeps
//! its ID, date, tags and locks, and an interrupted restore continues where it stopped.

mod bucket;
mod disks;
mod newer;
mod settings;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_proto::v1::WriteDataRequest;
use metadata_store::MetadataStore;
use photon_runtime::output::remark;

pub(super) use self::{bucket::restore_one, disks::prepare, newer::preserve_newer};
use super::{Cloud, Mode, Source};
use crate::backup::{
    objects::{
        Failures, SORT_FILE,
        client::Client,
        fingerprint,
        records::{self, Bucket, Head, Item, PREFIX},
        tree::{Sorter, shard_width},
    },
    repository::Content,
    scope::Gap,
};

/// The number of versions that are restored at a time.
const CONCURRENCY: usize = 8;
const NOWHERE: &str = "neither in the backup nor on the disks";

/// Returns the buckets whose data is outside the backup's scope, and no longer on the disks.
pub(super) async fn missing(source: &Source<'_>, mode: Mode<'_>) -> Result<Vec<Gap>> {
    let client = match mode {
        Mode::InPlace(cloud) => Some(Client::new(&cloud.context()?)?),
        Mode::NewHost if disks::any_survives(source).await? => return Ok(Vec::new()),
        Mode::NewHost => None,
    };
    let store = source.records.open(PREFIX).await?;
    let mut gaps = Vec::new();
    for bucket in records::buckets(&*store).await? {
        if shard_width(source.reader, &bucket).await?.is_none() {
            match find_lost(source, &*store, &bucket, client.as_ref()).await {
                Err(error) if client.as_ref().is_some_and(Client::has_outage) => {
                    warn_unchecked(&error);
                    break;
                }
                lost => gaps.extend(unsaved_gap(&bucket, lost?.count)),
            }
        }
    }
    Ok(gaps)
}

/// Writes the lost data of all buckets, and returns the objects that remain unreadable.
pub(super) async fn restore_all(source: &Source<'_>, cloud: &Cloud<'_>) -> Result<Vec<Gap>> {
    let has_data = match source.reader {
        Some(reader) => !reader.list("objects").await?.is_empty(),
        None => false,
    };
    if cloud.is_new_host && !has_data {
        return missing(source, Mode::NewHost).await;
    }
    cloud.start("lightningstor", &[])?;
    let client = Client::new(&cloud.context()?)?;
    // A restore in place has moved the records out of the scratch database, unless their backend is FlareDB.
    let store = match cloud.is_new_host {
        true => source.records.open(PREFIX).await?,
        false => cloud.stores.open(PREFIX).await?,
    };
    let mut gaps = Vec::new();
    for bucket in records::buckets(&*store).await? {
        let lost = match find_lost(source, &*store, &bucket, Some(&client)).await {
            Err(error) if client.has_outage() && !has_data => {
                warn_unchecked(&error);
                break;
            }
            lost => lost?,
        };
        let width = shard_width(source.reader, &bucket).await?;
        if width.is_none() || lost.count == 0 {
            gaps.extend(unsaved_gap(&bucket, lost.count));
            continue;
        }
        remark(&format!("restoring {} of bucket {}", versions(lost.count), bucket.name));
        let restore = async |path: &str, item: Item| {
            let head = item.head()?;
            let is_lost = client.find_lost(records::blocks(&head), false).await?;
            let content = open(source, path, &head).await?.context(format!("its data is {NOWHERE}"))?;
            write_blocks(&client, &head, &is_lost, content).await
        };
        let mut failures = Failures::default();
        restore_each(&client, lost.sorted(width), &mut failures, restore).await?;
        gaps.extend(failures.into_gaps(&bucket));
    }
    Ok(gaps)
}

fn warn_unchecked(error: &anyhow::Error) {
    remark(&format!(
        "Warning: objects were not checked, because {error:#}. Later, run: photon storage doctor"
    ));
}

fn versions(count: u64) -> String {
    format!("{count} object version{}", if count == 1 { "" } else { "s" })
}

fn unsaved_gap(bucket: &Bucket, count: u64) -> Option<Gap> {
    (count > 0).then(|| bucket.gap(format!("the data of {} is {NOWHERE}", versions(count))))
}

/// Collects the items that have a lost block. Without a client, all blocks are lost.
async fn find_lost(
    source: &Source<'_>,
    store: &dyn MetadataStore,
    bucket: &Bucket,
    client: Option<&Client>,
) -> Result<Sorter> {
    let mut lost = Sorter::new(bucket, source.workspace.path(SORT_FILE));
    let collect = async |items: Vec<Item>| {
        let heads = items.iter().map(Item::head).collect::<Result<Vec<_>>>()?;
        let results = match client {
            Some(client) => client.find_lost(heads.iter().flat_map(records::blocks), false).await?,
            None => Vec::new(),
        };
        let mut results = results.into_iter();
        for (item, head) in items.iter().zip(&heads) {
            if head.blocks().filter(|_| results.next().unwrap_or(true)).count() > 0 {
                lost.push(item)?;
            }
        }
        Ok(())
    };
    bucket.scan(store, collect).await?;
    Ok(lost)
}

/// Runs `restore` for each file. The failure of one is recorded, and only an outage stops the others.
async fn restore_each(
    client: &Client,
    files: impl Iterator<Item = Result<(String, Item)>>,
    failures: &mut Failures,
    restore: impl AsyncFn(&str, Item) -> Result<()>,
) -> Result<()> {
    let attempts = stream::iter(files).map(async |file| {
        let (path, item) = file?;
        let result = restore(&path, item).await;
        anyhow::Ok((path, result))
    });
    let mut attempts = attempts.buffer_unordered(CONCURRENCY);
    while let Some((path, result)) = attempts.try_next().await? {
        match result {
            Ok(()) => {}
            Err(error) if client.has_outage() => return Err(error),
            Err(error) => failures.add(&path, format!("{error:#}")),
        }
    }
    Ok(())
}

/// Opens a version's data, if the backup has it.
async fn open(source: &Source<'_>, path: &str, head: &Head) -> Result<Option<Content>> {
    let Some(reader) = source.reader else { return Ok(None) };
    let Some(entry) = reader.entry(path).await? else { return Ok(None) };
    ensure!(entry.version == Some(fingerprint(head)), "it was written after the backup");
    Ok(Some(reader.open(path)))
}

/// Splits `content` into the head's blocks, and writes the lost ones.
async fn write_blocks(client: &Client, head: &Head, is_lost: &[bool], mut content: Content) -> Result<()> {
    let mut buffer = BytesMut::new();
    for (block, is_lost) in records::blocks(head).zip(is_lost) {
        let bytes = block.bytes as usize;
        while buffer.len() < bytes {
            buffer.extend_from_slice(&content.try_next().await?.context("its data is truncated")?);
        }
        let request = WriteDataRequest { block: Some(block), data: buffer.copy_to_bytes(bytes) };
        if *is_lost {
            client
                .call(request, |mut service, request| async move { service.write_data(request).await })
                .await?;
        }
    }
    Ok(())
}
