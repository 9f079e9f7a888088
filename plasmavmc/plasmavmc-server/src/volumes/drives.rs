//! Checks that a drive works, before another copy of a volume is given up or relied on.

use std::{
    fs::File,
    io::{self, ErrorKind},
    num::NonZero,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use rustix::fs::{Advice, fadvise};
use tokio::time::timeout;
use uuid::Uuid;

use super::{CHUNK_BYTES, VolumeError, Volumes, pools::PoolProblem};
use crate::{images::files::run_blocking, progress::Progress};

/// A drive that takes longer for a probe counts as unresponsive.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_FILE: &str = ".probe";
const PROBE_BYTES: usize = 4_096;
/// How much of a file one blocking task reads.
const READ_BYTES: u64 = 64 << 20;

/// Makes a write durable in a directory. A drive that is only full passes. Blocks.
pub(super) fn write_probe(dir: &Path) -> Result<(), PoolProblem> {
    // Overwriting a block needs no journal commit, which would wait for the guests' writes.
    let write = || {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(dir.join(PROBE_FILE))?;
        file.write_all_at(&[0; PROBE_BYTES], 0)?;
        file.sync_data()
    };
    match write() {
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Ok(()),
        result => result.map_err(|error| PoolProblem::WriteFailed(error.to_string())),
    }
}

impl Volumes {
    /// Checks that the selected pool takes a write now. One that is not configured passes, because a guest that
    /// still has a file there is not affected.
    pub(crate) async fn verify_drive(&self) -> io::Result<()> {
        let dir = match self.pool.as_str() {
            "" => self.dir(),
            pool if self.pools.is_configured(pool) => self.links().pool_dir(pool),
            _ => return Ok(()),
        };
        // Each attempt would leave another thread behind on a drive that hangs.
        if let Some(problem) = self.pools.problem(&self.pool) {
            return Err(problem.to_error(&self.pool));
        }
        let result = match timeout(PROBE_TIMEOUT, run_blocking(move || Ok(write_probe(&dir)))).await {
            Ok(result) => result?,
            Err(_elapsed) => Err(PoolProblem::Unresponsive),
        };
        result.map_err(|problem| problem.to_error(&self.pool))
    }

    /// Reads a volume's whole file from its drive, and then checks that the drive takes a write. A guest may be
    /// using the volume.
    pub(crate) async fn verify_readable(&self, id: Uuid, progress: Progress<'_>) -> Result<(), VolumeError> {
        let volumes = self.in_pool(&self.pool_of(id)?.unwrap_or_default());
        let file = Arc::new(self.open(id).await?.0);
        let mut offset = 0;
        loop {
            let file = Arc::clone(&file);
            let read = move || read_from_drive(&file, offset);
            let file_bytes = match volumes.pool.as_str() {
                "" => run_blocking(read).await?,
                pool => self.pools.run(pool, read).await?,
            };
            offset += READ_BYTES;
            progress(offset, file_bytes);
            if offset >= file_bytes {
                return Ok(volumes.verify_drive().await?);
            }
        }
    }
}

/// Reads up to [`READ_BYTES`] past the page cache, and returns the size of the file. Blocks.
fn read_from_drive(file: &File, start: u64) -> io::Result<u64> {
    let evict = || fadvise(file, start, NonZero::new(READ_BYTES), Advice::DontNeed);
    evict()?;
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut offset = start;
    while offset < start + READ_BYTES {
        match file.read_at(&mut buffer, offset)? {
            0 => break,
            bytes => offset += bytes as u64,
        }
    }
    evict()?;
    Ok(file.metadata()?.len())
}
