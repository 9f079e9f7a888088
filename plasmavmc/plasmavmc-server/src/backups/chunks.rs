//! Turns disks into content-addressed chunks, and back.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_sigv4::hex;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tonic::Status;
use uuid::Uuid;

use super::{ManifestDisk, Repository, repository::CONCURRENCY};
use crate::{
    images::files::run_blocking,
    progress::Progress,
    volumes::{CHUNK_BYTES, NbdDisk, StagedVolume},
};

const CHUNKS_PER_PAGE: usize = 1_024;
const ZERO_DIGEST: [u8; 32] = [0; 32];

/// Returns the first 128 bits of a hex digest, which suffice to identify a chunk. A set of these takes 16 MiB
/// per TiB of data.
pub(super) fn short_digest(digest: &str) -> Option<u128> {
    u128::from_str_radix(digest.get(..32)?, 16).ok()
}

/// Uploads the chunks of one backup. The caller must hold [`Lock::Backup`](super::Lock::Backup).
#[derive(Debug)]
pub(crate) struct Uploader<'a> {
    repository: &'a Repository,
    instance: Uuid,
    /// The chunks already at the target, sorted. They are listed for each backup, so a lost chunk is uploaded
    /// again.
    stored: Vec<u128>,
    /// The chunks that this backup adds.
    added: Mutex<BTreeSet<u128>>,
    /// The project's usage when the backup began.
    used_mib: u64,
    limit_mib: u64,
    transferred_bytes: AtomicU64,
}

impl<'a> Uploader<'a> {
    pub(crate) async fn new(
        repository: &'a Repository,
        project: &str,
        instance: Uuid,
        limit_mib: u64,
    ) -> Result<Self, Status> {
        let used_mib = repository.used_mib(project).await?;
        repository.mark_pending(project, instance).await?;
        let mut stored = repository.list(&format!("chunks/{instance}/"), short_digest).await?;
        stored.sort_unstable();
        Ok(Self {
            repository,
            instance,
            stored,
            added: Mutex::default(),
            used_mib,
            limit_mib,
            transferred_bytes: AtomicU64::new(0),
        })
    }

    pub(crate) fn transferred_bytes(&self) -> u64 {
        self.transferred_bytes.load(Ordering::Relaxed)
    }

    /// Stores a disk, and returns the digests of its index pages.
    pub(crate) async fn put_disk(
        &self,
        disk: NbdDisk,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, Status> {
        let chunks = stream::try_unfold((disk.offsets(), disk), |(mut offsets, mut disk)| async move {
            let Some(offset) = offsets.next() else { return Ok::<_, Status>(None) };
            progress(offset, disk.size_bytes);
            Ok(Some((disk.read(offset).await?, (offsets, disk))))
        });
        let put = |chunk| async move {
            match chunk {
                Some(data) => self.put(data).await,
                None => Ok(ZERO_DIGEST),
            }
        };
        let mut digests = chunks.map_ok(put).try_buffered(CONCURRENCY).try_chunks(CHUNKS_PER_PAGE).boxed();
        let mut pages = Vec::new();
        while let Some(page) = digests.try_next().await.map_err(|error| error.1)? {
            pages.push(hex(&self.put(page.concat()).await?));
        }
        Ok(pages)
    }

    /// Stores one chunk unless the target has it, and returns its digest.
    pub(crate) async fn put(&self, data: Vec<u8>) -> Result<[u8; 32], Status> {
        let (digest, data): ([u8; 32], _) =
            run_blocking(move || Ok((Sha256::digest(&data).into(), data))).await?;
        let name = hex(&digest);
        if short_digest(&name).map_or(Ok(true), |chunk| self.reserve(chunk))? {
            let compressed = run_blocking(move || zstd::bulk::compress(&data, 1)).await?;
            self.transferred_bytes.fetch_add(compressed.len() as u64, Ordering::Relaxed);
            self.repository.put(&format!("chunks/{}/{name}", self.instance), compressed.into()).await?;
        }
        Ok(digest)
    }

    /// Charges a chunk to the quota. Returns false if the target has it, or this backup already uploads it.
    fn reserve(&self, chunk: u128) -> Result<bool, Status> {
        let mut added = self.added.lock();
        if self.stored.binary_search(&chunk).is_ok() || !added.insert(chunk) {
            return Ok(false);
        }
        let Self { used_mib, limit_mib, .. } = *self;
        if added.len() as u64 > limit_mib.saturating_sub(used_mib) {
            return Err(Status::resource_exhausted(format!(
                "the project may have {limit_mib} MiB of backups at this target, has {used_mib}, and this \
                 backup does not fit; delete some, or ask an operator for more"
            )));
        }
        Ok(true)
    }
}

impl Repository {
    /// Reads a chunk, and verifies it.
    pub(crate) async fn chunk(&self, instance: Uuid, digest: &str) -> Result<Vec<u8>, Status> {
        let key = format!("chunks/{instance}/{digest}");
        let compressed = self.get(&key).await?;
        let decompress = move || {
            zstd::bulk::decompress(&compressed, CHUNK_BYTES).map(|data| (hex(&Sha256::digest(&data)), data))
        };
        match run_blocking(decompress).await {
            Ok((actual, data)) if actual == digest => Ok(data),
            _ => Err(Status::data_loss(format!("{key} at the backup target is damaged"))),
        }
    }

    /// Returns the position and digest of each non-zero chunk in an index page.
    pub(super) async fn page(&self, instance: Uuid, digest: &str) -> Result<Vec<(usize, String)>, Status> {
        let page = self.chunk(instance, digest).await?;
        Ok(page
            .chunks(ZERO_DIGEST.len())
            .enumerate()
            .filter(|(_, digest)| *digest != ZERO_DIGEST)
            .map(|(index, digest)| (index, hex(digest)))
            .collect())
    }

    /// Writes a disk of a backup into a new volume.
    pub(crate) async fn restore(
        &self,
        instance: Uuid,
        disk: &ManifestDisk,
        volume: &mut StagedVolume,
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        for (number, page) in disk.pages.iter().enumerate() {
            let fetch = |(index, digest): (usize, String)| async move {
                self.chunk(instance, &digest).await.map(|data| (index, data))
            };
            let mut chunks = stream::iter(self.page(instance, page).await?).map(fetch).buffered(CONCURRENCY);
            while let Some((index, data)) = chunks.try_next().await? {
                let offset = ((number * CHUNKS_PER_PAGE + index) * CHUNK_BYTES) as u64;
                volume.write(offset, &data).await?;
                progress(offset, disk.size_bytes);
            }
        }
        Ok(())
    }
}
