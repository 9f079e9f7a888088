//! The node's log on disk, shared by all regions.
//!
//! One thread writes for all regions ([`writer`]), so that all pending writes share one sync. Each region
//! keeps its recent entries in memory ([`region`]), where they are readable before they reach the disk. Older
//! entries are read from the engine. [`store`] implements openraft's storage interface for one region.

mod engine;
mod files;
#[cfg(test)]
mod full_tests;
#[cfg(test)]
mod model_tests;
pub(crate) mod record;
pub(crate) mod region;
pub(crate) mod salvage;
mod segment;
mod sizes;
pub(crate) mod store;
#[cfg(test)]
mod suite_tests;
mod tracked;
mod verify;
mod watermarks;
pub(crate) mod writer;

use std::{fs::File, io, path::Path, sync::Arc};

use raft_engine::{Config, ReadableSize, RecoveryMode};

pub(crate) use self::engine::Engine;
use self::{
    engine::{Bounds, engine_error},
    tracked::TrackedFiles,
    watermarks::WatermarkFile,
};
use crate::{config::LogConfig, damage::LogLock, simulation::SimulatedDisk};

/// Verifies and opens the log; see [`verify`].
pub(crate) fn open(dir: &Path, config: &LogConfig) -> io::Result<Arc<Engine>> {
    let engine = open_in(files::Files::real(), dir, config)?;
    // The engine syncs the directory entries of later files, but not those of the first file or of the
    // directories.
    dir.ancestors().take(3).try_for_each(sync_dir)?;
    Ok(engine)
}

pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    match File::open(dir) {
        // This process did not create a directory that it cannot read, so it need not sync it.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        handle => handle?.sync_all(),
    }
}

/// Opens the log of a simulated node.
pub(crate) fn open_simulated(
    disk: Arc<dyn SimulatedDisk>,
    dir: &Path,
    config: &LogConfig,
) -> io::Result<Arc<Engine>> {
    open_in(files::Files::Simulated(disk), dir, config)
}

fn recover(files: Arc<files::Files>, dir: &Path) -> io::Result<TrackedFiles> {
    let _lock = LogLock::acquire(dir)?;
    let watermarks = verify::recover(&files, dir)?;
    let watermarks = match WatermarkFile::open(Arc::clone(&files), dir, watermarks) {
        Ok(file) => Some(Arc::new(file)),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            tracing::warn!("the disk is full; the end of the Raft log is not recorded until the next start");
            None
        }
        Err(error) => return Err(error),
    };
    Ok(TrackedFiles { files, watermarks })
}

fn open_in(files: files::Files, dir: &Path, config: &LogConfig) -> io::Result<Arc<Engine>> {
    std::fs::create_dir_all(dir)?;
    let files = recover(Arc::new(files), dir)?;
    let dir = dir.to_str().ok_or_else(|| io::Error::other("the path of the log is not UTF-8"))?;
    // The other half is for files awaiting reuse, and for entries that the engine has rewritten.
    let catch_up_bytes = (config.files_max / 2).saturating_mul(config.segment_bytes);
    let retained_bytes = config.retained_bytes.min(catch_up_bytes);
    let bounds = Bounds { kept_bytes: config.kept_bytes.min(catch_up_bytes / 2), catch_up_bytes };
    let config = Config {
        dir: dir.to_owned(),
        // The tail is already truncated, but the stricter mode rejects a file that is still empty.
        recovery_mode: RecoveryMode::TolerateTailCorruption,
        // Values are opaque and often already compressed, so compression would waste the writer thread's
        // time.
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(config.segment_bytes),
        purge_threshold: ReadableSize(retained_bytes),
        enable_log_recycle: true,
        prefill_for_recycle: config.prefill_bytes > 0,
        prefill_limit: (config.prefill_bytes > 0).then_some(ReadableSize(config.prefill_bytes)),
        ..Config::default()
    };
    Engine::open(config, files, bounds).map(Arc::new)
}

/// Verifies a log that is not open, and changes nothing. A bad final batch is no damage.
pub(crate) fn verify_closed(dir: &Path) -> io::Result<()> {
    verify::verify_all(&files::Files::real(), dir)
}
