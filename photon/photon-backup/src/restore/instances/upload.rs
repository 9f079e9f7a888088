//! Sends the disks of a backup to a node.

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{SinkExt as _, TryStreamExt as _, channel::mpsc};
use plasmavmc_proto::v1::{ArchivedDisk, DiskChunk, RestoreDisksRequest, RestoreOutcome, RestoreSpec};

use crate::backup::{
    instances::{inventory::Client, manifest::SavedDisk},
    repository::Reader,
};

/// The number of chunks that are read from the backup at a time.
const CONCURRENCY: usize = 8;

pub(super) fn new_spec(id: &str, disks: &[SavedDisk]) -> Result<RestoreSpec> {
    let header = |disk: &SavedDisk| {
        Ok(ArchivedDisk {
            volume: disk.volume.clone(),
            size_bytes: disk.size_bytes,
            tpm_state: STANDARD.decode(&disk.tpm_state)?,
            ..ArchivedDisk::default()
        })
    };
    let disks = disks.iter().map(header).collect::<Result<_>>()?;
    Ok(RestoreSpec { id: id.to_owned(), disks, ..RestoreSpec::default() })
}

/// Restores disks. The node discards all of them if one chunk cannot be read.
pub(super) async fn send(
    mut client: Client,
    reader: &Reader,
    spec: RestoreSpec,
    disks: &[SavedDisk],
) -> Result<RestoreOutcome> {
    let (sender, requests) = mpsc::channel(1);
    let feed = async {
        match Box::pin(feed(sender, reader, spec, disks)).await {
            // The call has failed, and its status has the reason.
            Err(error) if error.is::<mpsc::SendError>() => Ok(()),
            result => result,
        }
    };
    let call = async { Ok(client.restore_disks(requests).await?.into_inner()) };
    let ((), outcome) = futures::future::try_join(feed, Box::pin(call)).await?;
    Ok(outcome)
}

async fn feed(
    mut sender: mpsc::Sender<RestoreDisksRequest>,
    reader: &Reader,
    spec: RestoreSpec,
    disks: &[SavedDisk],
) -> Result<()> {
    sender.send(RestoreDisksRequest { spec: Some(spec), ..Default::default() }).await?;
    for disk in disks {
        let read = |(offset, _file)| async move {
            let data = reader.bytes(&disk.chunk_path(offset)).await?;
            anyhow::Ok(DiskChunk { offset, data: data.into() })
        };
        let mut chunks = disk.chunks(reader).map_ok(read).try_buffered(CONCURRENCY);
        let mut count = 0;
        while let Some(chunk) = chunks.try_next().await? {
            let volume = disk.volume.clone();
            sender.send(RestoreDisksRequest { volume, chunk: Some(chunk), ..Default::default() }).await?;
            count += 1;
        }
        let SavedDisk { volume, chunk_count, .. } = disk;
        ensure!(
            count == *chunk_count,
            "the backup has {count} of the {chunk_count} chunks of volume {volume}"
        );
    }
    Ok(sender.send(RestoreDisksRequest { is_last: true, ..Default::default() }).await?)
}
