//! Turns disks into content-addressed chunks, and back.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_sigv4::hex;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use uuid::Uuid;

use super::{
    ManifestDisk, Repository,
    index::{CHUNKS_PER_PAGE, DIGEST_BYTES, DiskIndex, ZERO_DIGEST},
    repository::CONCURRENCY,
};
use crate::{
    images::files::run_blocking,
    progress::Progress,
    volumes::{CHUNK_BYTES, StagedVolume, has_data},
};

/// [`CHUNK_BYTES`] of a disk, or fewer at its end.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) offset: u64,
    /// `None` stands for zeros.
    pub(crate) data: Option<Vec<u8>>,
}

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
    read_bytes: AtomicU64,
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
            read_bytes: AtomicU64::new(0),
            transferred_bytes: AtomicU64::new(0),
        })
    }

    pub(crate) fn transferred_bytes(&self) -> u64 {
        self.transferred_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Loads a disk's index from an earlier backup. Fails if the target has lost any of its chunks.
    pub(crate) async fn load_index(&self, disk: &ManifestDisk) -> Result<DiskIndex, Status> {
        let mut index = DiskIndex::default();
        for (number, digest) in disk.pages.iter().enumerate() {
            let page = self.repository.chunk(self.instance, digest).await?;
            for digest in page.chunks(DIGEST_BYTES).filter(|digest| *digest != ZERO_DIGEST) {
                let name = hex(digest);
                if short_digest(&name).is_none_or(|chunk| self.stored.binary_search(&chunk).is_err()) {
                    return Err(Status::data_loss(format!("the backup target has lost chunk {name}")));
                }
            }
            if has_data(&page) {
                index.set_page(number, page);
            }
        }
        Ok(index)
    }

    /// Stores chunks and enters them in `index`. Calls `progress` with the offset of each.
    pub(crate) async fn put_chunks(
        &self,
        chunks: mpsc::Receiver<Chunk>,
        index: &mut DiskIndex,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Status> {
        let put = |Chunk { offset, data }| async move {
            let Some(data) = data.filter(|data| has_data(data)) else { return Ok((offset, ZERO_DIGEST)) };
            self.read_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
            self.put(data).await.map(|digest| (offset, digest))
        };
        let mut digests = ReceiverStream::new(chunks).map(put).buffered(CONCURRENCY).boxed();
        while let Some((offset, digest)) = digests.try_next().await? {
            index.set(offset, digest);
            progress(offset);
        }
        Ok(())
    }

    /// Stores a disk's index, and returns the digests of its pages.
    pub(crate) async fn put_index(&self, index: DiskIndex, size_bytes: u64) -> Result<Vec<String>, Status> {
        let mut digests = Vec::new();
        for page in index.into_pages(size_bytes) {
            digests.push(hex(&self.put(page).await?));
        }
        Ok(digests)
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
