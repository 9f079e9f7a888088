//! The node's capacity record. It persists while the node is down, as its instances do.

use std::{fs, io, num::NonZero, os::unix::fs::MetadataExt as _, path::Path, thread, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Write, encode};
use nix::sys::{statvfs::statvfs, sysinfo::sysinfo};
use photon_runtime::{errors::chain, next_tick};
use plasmavmc_placement::Resources;

use crate::{
    config::NodeConfig,
    editor::Editor,
    metadata::{ServiceStore, keys, records::HostRecord},
    reconciler::Findings,
    volumes::Pools,
};

/// The default CPU overcommit ratio.
const VCPUS_PER_CORE: u32 = 4;
/// Memory reserved for the host itself.
const HOST_MEMORY_MIB: u64 = 1_024;
/// The volume directory, relative to `data_dir`.
const VOLUMES_DIR: &str = "volumes";
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// Interval between checks that the record still exists and is correct. An operator may have removed the
/// node, believing it permanently lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the node's capacity for instances. Values that are not configured are detected.
pub(crate) fn capacity(node: &NodeConfig, data_dir: &Path) -> io::Result<Resources> {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let cpus = u32::try_from(cores).unwrap_or(u32::MAX).saturating_mul(VCPUS_PER_CORE);
    let memory_mib = match node.memory_mib {
        Some(memory_mib) => memory_mib,
        None => (sysinfo()?.ram_total() >> 20).saturating_sub(HOST_MEMORY_MIB),
    };
    let disk_gib = match node.disk_gib {
        Some(disk_gib) => disk_gib,
        None => volume_capacity_bytes(data_dir)? >> 30,
    };
    Ok(Resources { cpus: node.cpus.unwrap_or(cpus), memory_mib, disk_gib })
}

/// Returns the free space plus the space that volumes already use. Without the latter, the capacity would
/// shrink with each restart.
fn volume_capacity_bytes(data_dir: &Path) -> io::Result<u64> {
    let disk = statvfs(data_dir)?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    Ok(free.saturating_add(allocated_bytes(&data_dir.join(VOLUMES_DIR))?))
}

/// Returns the disk space allocated to the files directly inside a directory.
fn allocated_bytes(dir: &Path) -> io::Result<u64> {
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        files => files?,
    };
    let mut blocks = 0_u64;
    for file in files {
        // The file may have just been deleted.
        blocks = blocks.saturating_add(file?.metadata().map_or(0, |metadata| metadata.blocks()));
    }
    Ok(blocks.saturating_mul(BLOCK_BYTES))
}

/// Waits for the store to open, then keeps the host record up to date until cancelled.
pub(crate) async fn publish_host(
    node: &str,
    host: &HostRecord,
    pools: &Pools,
    findings: &Findings,
    editor: &Editor,
) {
    let store = editor.store();
    store.opened().await;
    let mut published = None;
    let mut findings = findings.subscribe();
    loop {
        let with_pools = pools.describe(host);
        let host = findings.borrow_and_update().describe(with_pools.clone());
        // The cache shows other processes' changes, but may lag behind the last write.
        let is_cached = editor.hosts().get(node).is_some_and(|cached| cached.record == host);
        if !is_cached || published.as_ref() != Some(&host) {
            published = match write_if_changed(&keys::host(node), &host, store).await {
                Ok(()) => Some(host.clone()),
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "could not report this node's capacity, so it may get no new instances");
                    None
                }
            };
        }
        tokio::select! {
            () = next_tick(CHECK_INTERVAL) => {}
            () = pools.until_changed(&with_pools) => {}
            Ok(()) = findings.changed() => {}
        }
    }
}

/// Writes the record unless it is already stored. Only this node writes it, so no version check is needed.
async fn write_if_changed(key: &str, host: &HostRecord, store: &ServiceStore) -> Result<(), StoreError> {
    let stored = photon_records::read::<HostRecord>(store, key).await;
    if stored.is_ok_and(|stored| stored.is_some_and(|(_, stored)| stored == *host)) {
        return Ok(());
    }
    let writes = vec![Write::Put { key: key.to_owned(), value: encode(host)? }];
    store.commit(Commit { writes, ..Commit::default() }).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn capacity_is_detected_unless_configured() {
        let dir = TempDir::new().unwrap();
        let detected = capacity(&NodeConfig::default(), dir.path()).unwrap();
        assert!(detected.cpus >= VCPUS_PER_CORE && detected.memory_mib > 0, "{detected:?}");
        let node =
            NodeConfig { cpus: Some(3), memory_mib: Some(5), disk_gib: Some(7), ..NodeConfig::default() };
        let configured = Resources { cpus: 3, memory_mib: 5, disk_gib: 7 };
        assert_eq!(capacity(&node, dir.path()).unwrap(), configured);
    }

    #[test]
    fn allocated_bytes_sums_files_and_allows_missing_dir() {
        let dir = TempDir::new().unwrap();
        assert_eq!(allocated_bytes(&dir.path().join(VOLUMES_DIR)).unwrap(), 0);
        fs::write(dir.path().join("a"), vec![7; 1 << 20]).unwrap();
        assert!(allocated_bytes(dir.path()).unwrap() >= 1 << 20);
    }
}
