//! The node's capacity record. It persists while the node is down, as its instances do.

use std::{fs, io, num::NonZero, os::unix::fs::MetadataExt as _, path::Path, thread, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Write, encode};
use nix::sys::{statvfs::statvfs, sysinfo::sysinfo};
use photon_runtime::errors::chain;
use plasmavmc_placement::Resources;
use tokio::time::sleep;

use crate::{
    config::NodeConfig,
    metadata::{ServiceStore, records::HostRecord},
};

/// Virtual processors for each that the machine has.
const CPUS_EACH: u32 = 4;
/// What the machine keeps for itself.
const OWN_MEMORY_MIB: u64 = 1_024;
/// Where volumes are, below `data_dir`.
const VOLUMES: &str = "volumes";
/// What the system counts the blocks of a file in.
const BLOCK_BYTES: u64 = 512;
/// Between two looks at whether the record is still there, and right. Somebody may have thought that the machine is gone for good.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// What the machine has for instances: what its configuration says, or else what there is.
pub(crate) fn capacity(node: &NodeConfig, data_dir: &Path) -> io::Result<Resources> {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let cpus = u32::try_from(cores).unwrap_or(u32::MAX).saturating_mul(CPUS_EACH);
    let memory_mib = match node.memory_mib {
        Some(memory_mib) => memory_mib,
        None => (sysinfo()?.ram_total() >> 20).saturating_sub(OWN_MEMORY_MIB),
    };
    let disk_gib = match node.disk_gib {
        Some(disk_gib) => disk_gib,
        None => room(data_dir)? >> 30,
    };
    Ok(Resources { cpus: node.cpus.unwrap_or(cpus), memory_mib, disk_gib })
}

/// What volumes may take: what is free, and what they have already. Otherwise, a machine would have less with each start.
fn room(data_dir: &Path) -> io::Result<u64> {
    let disk = statvfs(data_dir)?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    Ok(free.saturating_add(taken(&data_dir.join(VOLUMES))?))
}

/// What the files of a folder take.
fn taken(folder: &Path) -> io::Result<u64> {
    let files = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        files => files?,
    };
    let mut blocks = 0_u64;
    for file in files {
        // It may just have been deleted.
        blocks = blocks.saturating_add(file?.metadata().map_or(0, |found| found.blocks()));
    }
    Ok(blocks.saturating_mul(BLOCK_BYTES))
}

/// Keeps the record as soon as the store is there, for as long as it is polled.
pub(crate) async fn tell_host(key: &str, host: &HostRecord, store: &ServiceStore) {
    store.opened().await;
    loop {
        if let Err(error) = write(key, host, store).await {
            tracing::warn!(error = %chain(&error), "could not report this node's capacity, so it may get no new instances");
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Only this machine writes its record, so there is nothing to compare.
async fn write(key: &str, host: &HostRecord, store: &ServiceStore) -> Result<(), StoreError> {
    let before = photon_records::read::<HostRecord>(store, key).await;
    if before.is_ok_and(|before| before.is_some_and(|(_, before)| before == *host)) {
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
    fn machine_has_what_its_configuration_says_or_what_there_is() {
        let folder = TempDir::new().unwrap();
        let found = capacity(&NodeConfig::default(), folder.path()).unwrap();
        assert!(found.cpus >= CPUS_EACH && found.memory_mib > 0, "{found:?}");
        let node =
            NodeConfig { cpus: Some(3), memory_mib: Some(5), disk_gib: Some(7), ..NodeConfig::default() };
        let said = Resources { cpus: 3, memory_mib: 5, disk_gib: 7 };
        assert_eq!(capacity(&node, folder.path()).unwrap(), said);
    }

    #[test]
    fn what_volumes_have_taken_is_theirs() {
        let folder = TempDir::new().unwrap();
        assert_eq!(taken(&folder.path().join(VOLUMES)).unwrap(), 0);
        fs::write(folder.path().join("a"), vec![7; 1 << 20]).unwrap();
        assert!(taken(folder.path()).unwrap() >= 1 << 20);
    }
}
