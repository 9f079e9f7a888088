//! Node diagnostics: clock, disk sync time and certificate.

use std::{
    fs::{self, File},
    io::{self, Seek as _, SeekFrom, Write as _},
    path::Path,
    time::{Duration, Instant},
};

use flaredb_node::Free;
use flaredb_proto::v1::ExamineResponse;
use photon_runtime::{Tls, open_files};

use crate::{clock, node::Node, status::Refusal};

/// Syncs that are timed.
const SYNCS: usize = 16;
const SYNCED_BYTES: usize = 4 << 10;
/// A disk that is slower than this is not asked for more.
const SYNCS_TIMEOUT: Duration = Duration::from_secs(3);

/// Examines the machine of `node`.
pub(super) async fn examine(node: &Node) -> Result<ExamineResponse, Refusal> {
    let unreadable = |error: io::Error| Refusal::Storage(Box::new(error));
    let folder = node.disk.folder().to_owned();
    let data_dir = folder.display().to_string();
    let timed = tokio::task::spawn_blocking(move || time_syncs(&folder)).await;
    let syncs_us = timed.map_err(io::Error::other).flatten().map_err(unreadable)?;
    let Free { free_bytes, total_bytes } = node.disk.look().map_err(unreadable)?;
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
        watches: node.watches.under_way(),
        watches_max: node.watches.limit(),
        files: files_open(),
        files_max: files_max(open_files::limit()),
        state_bytes: node.engine.files_bytes().unwrap_or_default(),
        connections: node.connections.open(),
        connections_max: node.connections.limit(),
    })
}

/// Files and connections that this process has open; 0: the kernel does not say.
fn files_open() -> u64 {
    fs::read_dir("/proc/self/fd").map_or(0, |open| u64::try_from(open.count()).unwrap_or(u64::MAX))
}

/// How many it may have; 0: as many as it likes.
fn files_max(limit: u64) -> u64 {
    if limit == u64::MAX { 0 } else { limit }
}

/// Times, in rising order, of writing and syncing a small file in place: what a log does that writes into files that it
/// has made before.
fn time_syncs(folder: &Path) -> io::Result<Vec<u64>> {
    let path = folder.join("examine.tmp");
    let timed = File::create(&path).and_then(|mut file| time_syncs_of(&mut file));
    fs::remove_file(&path)?;
    let mut times_us = timed?;
    times_us.sort_unstable();
    Ok(times_us)
}

fn time_syncs_of(file: &mut File) -> io::Result<Vec<u64>> {
    let piece = [0xa5; SYNCED_BYTES];
    // The first one also allocates.
    file.write_all(&piece)?;
    file.sync_data()?;
    let (began, mut times_us) = (Instant::now(), Vec::with_capacity(SYNCS));
    while times_us.len() < SYNCS && began.elapsed() < SYNCS_TIMEOUT {
        let started = Instant::now();
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&piece)?;
        file.sync_data()?;
        times_us.push(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    Ok(times_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_files_are_counted_and_no_limit_is_none_to_warn_of() {
        assert_eq!(files_max(1_024), 1_024);
        assert_eq!(files_max(u64::MAX), 0);
        assert!(files_open() > 0);
    }

    #[test]
    fn syncs_are_timed_and_nothing_is_left_behind() {
        let folder = tempfile::tempdir().unwrap();
        let times_us = time_syncs(folder.path()).unwrap();
        assert!(!times_us.is_empty() && times_us.is_sorted());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
