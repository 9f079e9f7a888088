//! Node diagnostics: clock, disk sync time and certificate.

use std::{
    fs::{self, File},
    io::{self, Seek as _, SeekFrom, Write as _},
    path::Path,
    time::{Duration, Instant},
};

use flaredb_node::DiskUsage;
use flaredb_proto::v1::ExamineResponse;
use photon_runtime::{Tls, open_files};

use crate::{clock, node::Node, status::RequestError};

/// The number of disk syncs to time.
const SYNCS: usize = 16;
const SYNCED_BYTES: usize = 4 << 10;
/// On a slow disk, the measurement stops after this long.
const SYNCS_TIMEOUT: Duration = Duration::from_secs(3);

/// Collects the diagnostics of this node.
pub(super) async fn examine(node: &Node) -> Result<ExamineResponse, RequestError> {
    let storage_error = |error: io::Error| RequestError::Storage(Box::new(error));
    let dir = node.disk.folder().to_owned();
    let data_dir = dir.display().to_string();
    let result = tokio::task::spawn_blocking(move || time_syncs(&dir)).await;
    let syncs_us = result.map_err(io::Error::other).flatten().map_err(storage_error)?;
    let DiskUsage { free_bytes, total_bytes } = node.disk.usage().map_err(storage_error)?;
    let tls = node.tls.as_deref();
    Ok(ExamineResponse {
        node_id: node.identity.node_id,
        clock_ms: clock::wall_ms(),
        data_dir,
        sync_count: u32::try_from(syncs_us.len()).unwrap_or(u32::MAX),
        sync_median_us: syncs_us.get(syncs_us.len() / 2).copied().unwrap_or_default(),
        sync_max_us: syncs_us.last().copied().unwrap_or_default(),
        disk_free_bytes: free_bytes,
        disk_bytes: total_bytes,
        disk_low_bytes: node.disk.low_bytes(),
        certificate_identity: tls.map(|tls| tls.identity().to_string()).unwrap_or_default(),
        certificate_expires_s: tls.and_then(Tls::expires_s).unwrap_or_default(),
        certificate_renews_by_itself: tls.is_some_and(Tls::renews_by_itself),
        watches: node.watches.in_flight(),
        watches_max: node.watches.limit(),
        files: files_open(),
        files_max: files_max(open_files::limit()),
        state_bytes: node.engine.files_bytes().unwrap_or_default(),
        connections: node.connections.open(),
        connections_max: node.connections.limit(),
    })
}

/// Returns the number of open file descriptors, or 0 if `/proc` is unreadable.
fn files_open() -> u64 {
    fs::read_dir("/proc/self/fd").map_or(0, |entries| u64::try_from(entries.count()).unwrap_or(u64::MAX))
}

/// Converts the file descriptor limit to its wire form, where 0 means unlimited.
fn files_max(limit: u64) -> u64 {
    if limit == u64::MAX { 0 } else { limit }
}

/// Times overwriting and syncing a small file in place, as a log with preallocated files does. Returns
/// microseconds in ascending order.
fn time_syncs(dir: &Path) -> io::Result<Vec<u64>> {
    // The file is unnamed, so concurrent calls do not share it and a crash does not leave it behind.
    let mut file = tempfile::tempfile_in(dir)?;
    let mut times_us = time_file_syncs(&mut file)?;
    times_us.sort_unstable();
    Ok(times_us)
}

fn time_file_syncs(file: &mut File) -> io::Result<Vec<u64>> {
    let block = [0xa5; SYNCED_BYTES];
    // The first write also allocates disk space, so it is not timed.
    file.write_all(&block)?;
    file.sync_data()?;
    let measurement_start = Instant::now();
    let mut times_us = Vec::with_capacity(SYNCS);
    while times_us.len() < SYNCS && measurement_start.elapsed() < SYNCS_TIMEOUT {
        let sync_start = Instant::now();
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&block)?;
        file.sync_data()?;
        times_us.push(u64::try_from(sync_start.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    Ok(times_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_open_files_and_reports_unlimited_as_zero() {
        assert_eq!(files_max(1_024), 1_024);
        assert_eq!(files_max(u64::MAX), 0);
        assert!(files_open() > 0);
    }

    #[test]
    fn time_syncs_returns_sorted_times_and_removes_file() {
        let dir = tempfile::tempdir().unwrap();
        let times_us = time_syncs(dir.path()).unwrap();
        assert!(!times_us.is_empty() && times_us.is_sorted());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn concurrent_sync_measurements_succeed() {
        let dir = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| time_syncs(dir.path()).unwrap());
            }
        });
    }
}
