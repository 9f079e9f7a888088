//! Turns one `ReadDisks` stream into files, and carries the unchanged chunks over from the parent backup.
//!
//! An error that concerns only this instance is a [`Status`]. Any other is a failure of the repository.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use plasmavmc_proto::v1::{
    ArchivedDisk, DiskChunk, ReadDisksRequest, ReadDisksResponse, read_disks_response::Part,
};
use tokio::time::timeout;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{
    inventory::{Client, Resource},
    manifest::{Manifest, SavedDisk},
};
use crate::backup::{
    pace::{self, BoundedWait},
    repository::Writer,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than a node waits for a snapshot.
const IDLE_TIMEOUT: Duration = Duration::from_secs(660);

pub(super) struct Download<'a> {
    writer: &'a mut Writer,
    responses: Streaming<ReadDisksResponse>,
    /// The disks in the parent backup.
    bases: &'a [SavedDisk],
    /// The version of the files that this download adds.
    version: String,
    read_mib: u64,
}

impl<'a> Download<'a> {
    pub(super) async fn start(
        writer: &'a mut Writer,
        mut client: Client,
        request: ReadDisksRequest,
        bases: &'a [SavedDisk],
    ) -> Result<Self> {
        let _wait = BoundedWait::begin();
        let versions = bases.iter().map(|disk| (disk.volume.clone(), disk.version.clone())).collect();
        let response =
            timeout(CONNECT_TIMEOUT, client.read_disks(ReadDisksRequest { versions, ..request })).await;
        let responses = response.map_err(|_elapsed| Status::unavailable("it does not answer"))??.into_inner();
        Ok(Self { writer, responses, bases, version: Uuid::new_v4().simple().to_string(), read_mib: 0 })
    }

    /// Stores all disks below `dir`. Also returns the amount of data that the node has sent.
    pub(super) async fn run(mut self, resource: &Resource, dir: &str) -> Result<(Manifest, u64)> {
        let mut disks = Vec::new();
        let mut part = self.next_part().await?;
        while let Part::Disk(ArchivedDisk { volume, name, size_bytes, version, is_incremental, tpm_state }) =
            part
        {
            let base = self.bases.iter().find(|base| is_incremental && base.volume == volume);
            ensure!(base.is_some() == is_incremental, Status::internal("it sent changes without a base"));
            let dir = format!("{dir}/{volume}");
            let tpm_state = STANDARD.encode(tpm_state);
            let mut disk = SavedDisk { volume, name, dir, size_bytes, version, chunk_count: 0, tpm_state };
            part = self.store_chunks(&mut disk, base).await?;
            disks.push(disk);
        }
        let Part::Description(json) = part else { bail!(Status::internal("it sent a chunk without a disk")) };
        let description = serde_json::from_str(&json)?;
        let manifest =
            Manifest { project: resource.project.clone(), name: resource.name.clone(), disks, description };
        Ok((manifest, self.read_mib))
    }

    /// Merges the received chunks with those of `base`, and returns the part that follows them.
    async fn store_chunks(&mut self, disk: &mut SavedDisk, base: Option<&SavedDisk>) -> Result<Part> {
        let parent = self.writer.parent().cloned();
        let base = base.zip(parent.as_ref());
        let old_chunks = stream::iter(base).flat_map(|(base, parent)| base.chunks(parent));
        let mut old_chunks = old_chunks.map_err(|error| Status::data_loss(format!("{error:#}")));
        let mut old_chunk = old_chunks.try_next().await?;
        let mut last_offset = None;
        loop {
            let part = self.next_part().await?;
            let next_offset = if let Part::Chunk(chunk) = &part { chunk.offset } else { u64::MAX };
            while let Some((offset, file)) = old_chunk.take_if(|(offset, _)| *offset <= next_offset) {
                if let Some((base, parent)) = base.filter(|_| offset < next_offset) {
                    let content = parent.open(&base.chunk_path(offset));
                    self.writer
                        .add(&disk.chunk_path(offset), file.size, file.version.as_deref(), content)
                        .await?;
                    disk.chunk_count += 1;
                }
                pace::record_progress();
                old_chunk = old_chunks.try_next().await?;
            }
            let Part::Chunk(DiskChunk { offset, data }) = part else { return Ok(part) };
            ensure!(
                last_offset.replace(offset) < Some(offset),
                Status::aborted("it sent chunks out of order")
            );
            if !data.is_empty() {
                self.read_mib += 1;
                let size = data.len() as u64;
                let content = stream::iter([Ok(Bytes::from(data))]).boxed();
                self.writer.add(&disk.chunk_path(offset), size, Some(&self.version), content).await?;
                disk.chunk_count += 1;
            }
        }
    }

    async fn next_part(&mut self) -> Result<Part, Status> {
        let _wait = BoundedWait::begin();
        let stalled =
            |_elapsed| Status::deadline_exceeded(format!("no data for {} s", IDLE_TIMEOUT.as_secs()));
        let response = timeout(IDLE_TIMEOUT, self.responses.message()).await.map_err(stalled)??;
        response.and_then(|response| response.part).ok_or_else(|| Status::aborted("the read ended early"))
    }
}
