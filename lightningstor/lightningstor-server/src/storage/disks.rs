//! Uniform access to all disks of the cluster: local disks directly, remote ones through their process.

mod error;
mod inventory;
mod leader_report;
mod local;
mod peers;
mod readers;
mod release;
mod repair_rate;
mod service;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use lightningstor_extents::{BlockId, DataId, DiskId};
use lightningstor_proto::v1;
use tokio::time::{Instant, timeout};

pub(crate) use self::{
    error::DiskError,
    leader_report::{LeaderReport, PING_INTERVAL},
    local::LocalDisk,
    peers::Peers,
    release::Replaced,
    service::PeersApi,
};
use crate::storage::cluster::Cluster;

/// The number of data IDs per delete RPC. A large object may have 10,000, and many objects are deleted
/// together.
const DELETE_BATCH_MAX: usize = 100_000;

/// A cloneable handle to all disks.
#[derive(Debug, Clone)]
pub(crate) struct Disks(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    local: Vec<LocalDisk>,
    cluster: Cluster,
    peers: Peers,
}

/// One page of a disk's block listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BlockPage {
    pub(crate) blocks: Vec<BlockId>,
    /// The cursor for the next page, or `None` on the last page.
    pub(crate) next_after: Option<BlockId>,
}

impl Disks {
    pub(crate) fn new(local: Vec<LocalDisk>, cluster: Cluster, peers: Peers) -> Self {
        Self(Arc::new(Inner { local, cluster, peers }))
    }

    /// The disks of this process.
    pub(crate) fn local(&self) -> &[LocalDisk] {
        &self.0.local
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.0.peers
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    fn local_disk(&self, disk: DiskId) -> Option<&LocalDisk> {
        self.0.local.iter().find(|local| local.id() == disk)
    }

    pub(crate) fn is_local(&self, disk: DiskId) -> bool {
        self.local_disk(disk).is_some()
    }

    /// Whether a remote disk is unknown, or its process did not respond to the last request.
    pub(crate) fn is_unresponsive(&self, disk: DiskId) -> bool {
        !self.is_local(disk)
            && self.address(disk).is_none_or(|address| self.0.peers.is_unresponsive(&address))
    }

    /// Whether the disk is believed to accept writes.
    pub(crate) fn is_writable(&self, disk: DiskId) -> bool {
        match self.local_disk(disk) {
            Some(local) => local.disk().failure().is_none(),
            None => !self.is_unresponsive(disk) && !self.0.cluster.view().has_failed(disk),
        }
    }

    /// A disk's space usage, as last reported by its process.
    pub(crate) fn usage(&self, disk: DiskId) -> Option<v1::DiskUsage> {
        match self.local_disk(disk) {
            Some(local) => Some(local.usage()),
            None => self.0.peers.disk(&self.address(disk)?, disk),
        }
    }

    /// The space that uploads may use on a disk, if it is known. It is about a second old, except that a local
    /// disk is checked again if `needed_bytes` would not fit.
    pub(crate) fn upload_bytes(&self, disk: DiskId, needed_bytes: u64) -> Option<u64> {
        match self.local_disk(disk) {
            Some(local) => Some(local.upload_bytes(needed_bytes)),
            None => self.usage(disk)?.available_bytes,
        }
    }

    /// Returns a disk's totals, or `None` if its process runs an earlier release.
    pub(crate) async fn inventory(
        &self,
        disk: DiskId,
    ) -> Result<Option<v1::GetInventoryResponse>, DiskError> {
        if let Some(local) = self.local_disk(disk) {
            return Ok(Some(local.inventory()));
        }
        let request = v1::GetInventoryRequest { disk_id: id_bytes(disk) };
        self.peer(disk)?.call_inventories(async move |peer| peer.get_inventory(request).await).await
    }

    /// The rate of repair in bytes per second, if the leader knows it.
    pub(crate) async fn repair_rate(&self) -> Option<u64> {
        let view = self.0.cluster.view();
        let responding = view.disks.iter().filter(|(disk, _)| !self.is_unresponsive(**disk));
        let (&leader_disk, _) = responding.min_by_key(|(_, info)| &info.address)?;
        if self.is_local(leader_disk) {
            return self.0.peers.repair_rate().lock().bytes_per_s(Instant::now());
        }
        let request = v1::GetRepairRateRequest {};
        let call = self
            .peer(leader_disk)
            .ok()?
            .call_inventories(async move |peer| peer.get_repair_rate(request).await);
        let response = timeout(PING_INTERVAL, call).await.ok()?.ok()??;
        Some(response.bytes_per_s).filter(|rate| *rate > 0)
    }

    /// Whether every process is known to fall back to replicas of a block whose head names an erasure code.
    /// Earlier releases do not.
    pub(crate) fn all_support_replica_fallback(&self) -> bool {
        let view = self.0.cluster.view();
        view.scheme.is_some()
            || view.readable_disks().all(|disk| self.is_local(disk) || self.usage(disk).is_some())
    }

    fn address(&self, disk: DiskId) -> Option<Arc<str>> {
        self.0.cluster.view().disks.get(&disk).map(|info| Arc::clone(&info.address))
    }

    /// Returns a client for the process that owns a disk.
    fn peer(&self, disk: DiskId) -> Result<peers::Peer, DiskError> {
        let address = self.address(disk).ok_or(DiskError::Unknown(disk))?;
        self.0.peers.client(&address)
    }

    /// Writes a block durably. If `is_moved` is set, the write is rejected once the block's data has been
    /// deleted.
    pub(crate) async fn write(
        &self,
        disk: DiskId,
        block: BlockId,
        data: Bytes,
        is_moved: bool,
    ) -> Result<(), DiskError> {
        if let Some(local) = self.local_disk(disk) {
            return local.write(block, data, is_moved).await;
        }
        let disk_id = id_bytes(disk);
        let block = Some(block_message(block));
        let request = v1::WriteBlockRequest { disk_id, block, data, is_moved };
        self.peer(disk)?.call(async move |peer| peer.write_block(request).await).await.map(drop)
    }

    /// Reads a range of a block, clamped to its length.
    pub(crate) async fn read(
        &self,
        disk: DiskId,
        block: BlockId,
        range: Range<usize>,
    ) -> Result<Bytes, DiskError> {
        match self.local_disk(disk) {
            Some(local) => local.read(block, range).await,
            None => self.read_remote(disk, block, range, false).await,
        }
    }

    /// Like `read`, but fails immediately if the disk is stalled. For callers that have other sources of the
    /// data.
    pub(crate) async fn read_fail_fast(
        &self,
        disk: DiskId,
        block: BlockId,
        range: Range<usize>,
    ) -> Result<Bytes, DiskError> {
        match self.local_disk(disk) {
            Some(local) => local.read_fail_fast(block, range).await,
            None => self.read_remote(disk, block, range, true).await,
        }
    }

    async fn read_remote(
        &self,
        disk: DiskId,
        block: BlockId,
        range: Range<usize>,
        fail_fast: bool,
    ) -> Result<Bytes, DiskError> {
        let to_u32 = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        let from = to_u32(range.start);
        let bytes = to_u32(range.end.saturating_sub(range.start));
        let disk_id = id_bytes(disk);
        let block = Some(block_message(block));
        let request = v1::ReadBlockRequest { disk_id, block, from, bytes, is_hurried: fail_fast };
        let response = self.peer(disk)?.call(async move |peer| peer.read_block(request).await).await?;
        Ok(response.data)
    }

    /// Lists the blocks of these groups after a cursor, in ID order.
    pub(crate) async fn list(
        &self,
        disk: DiskId,
        after: Option<BlockId>,
        groups: &[usize],
    ) -> Result<BlockPage, DiskError> {
        if let Some(local) = self.local_disk(disk) {
            return Ok(local.list(after, groups));
        }
        let groups = groups.iter().filter_map(|group| u32::try_from(*group).ok()).collect();
        let request =
            v1::ListBlocksRequest { disk_id: id_bytes(disk), behind: after.map(block_message), groups };
        let response = self.peer(disk)?.call(async move |peer| peer.list_blocks(request).await).await?;
        let blocks = response.blocks.iter().map(block_id).collect::<Result<_, _>>()?;
        Ok(BlockPage { blocks, next_after: response.next_behind.as_ref().map(block_id).transpose()? })
    }

    /// Returns, for each block, whether the disk has it.
    pub(crate) async fn find(&self, disk: DiskId, blocks: &[BlockId]) -> Result<Vec<bool>, DiskError> {
        if let Some(local) = self.local_disk(disk) {
            return Ok(blocks.iter().map(|block| local.has(*block)).collect());
        }
        let blocks = blocks.iter().copied().map(block_message).collect();
        let request = v1::FindBlocksRequest { disk_id: id_bytes(disk), blocks };
        Ok(self.peer(disk)?.call(async move |peer| peer.find_blocks(request).await).await?.is_there)
    }

    /// Deletes all blocks of `data` from these disks, and returns how many existed.
    ///
    /// A concurrent move may read a block before the deletion and write it afterwards. Disks therefore
    /// remember recent deletions, and a caller that must leave nothing behind repeats the call until it
    /// returns zero.
    pub(crate) async fn delete(&self, disks: &[DiskId], data: &[DataId]) -> Result<u64, DiskError> {
        let mut deletions: FuturesUnordered<_> =
            disks.iter().map(|disk| self.delete_on(*disk, data)).collect();
        let mut blocks = 0;
        while let Some(result) = deletions.next().await {
            blocks += result?;
        }
        Ok(blocks)
    }

    async fn delete_on(&self, disk: DiskId, data: &[DataId]) -> Result<u64, DiskError> {
        if let Some(local) = self.local_disk(disk) {
            return local.delete(data).await;
        }
        let mut blocks = 0;
        for batch in data.chunks(DELETE_BATCH_MAX) {
            let request = delete_request(disk, batch);
            let peer = self.peer(disk)?;
            let response = peer.call(async move |peer| peer.delete_data(request).await).await?;
            blocks += response.blocks;
        }
        Ok(blocks)
    }

    /// Schedules a repair of these groups on a disk.
    pub(crate) async fn request_repair(&self, disk: DiskId, groups: &[usize]) -> Result<(), DiskError> {
        if let Some(local) = self.local_disk(disk) {
            local.repair_queue().prompt();
            return Ok(());
        }
        let groups = groups.iter().filter_map(|group| u32::try_from(*group).ok()).collect();
        let request = v1::CheckGroupsRequest { disk_id: id_bytes(disk), groups };
        self.peer(disk)?.call(async move |peer| peer.check_groups(request).await).await.map(drop)
    }
}

/// The blocks that an inventory reports as damaged.
pub(crate) fn damaged_blocks(inventory: &v1::GetInventoryResponse) -> Vec<BlockId> {
    inventory.damaged_blocks.iter().filter_map(|block| block_id(block).ok()).collect()
}

fn delete_request(disk: DiskId, data: &[DataId]) -> v1::DeleteDataRequest {
    let data_ids = data.iter().map(|data| Bytes::copy_from_slice(&data.0)).collect();
    v1::DeleteDataRequest { disk_id: id_bytes(disk), data_ids }
}

fn id_bytes(disk: DiskId) -> Bytes {
    Bytes::copy_from_slice(&disk.0)
}

fn block_message(block: BlockId) -> v1::Block {
    v1::Block { data_id: Bytes::copy_from_slice(&block.data.0), index: block.index }
}

fn block_id(block: &v1::Block) -> Result<BlockId, DiskError> {
    Ok(BlockId { data: DataId(parse_id(&block.data_id)?), index: block.index })
}

fn parse_id(id: &Bytes) -> Result<[u8; 16], DiskError> {
    id[..].try_into().map_err(|_other| DiskError::Failed(format!("an id has 16 bytes, not {}", id.len())))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn delete_batch_fits_in_one_message() {
        let request = delete_request(DiskId([1; 16]), &[DataId([2; 16]); DELETE_BATCH_MAX]);
        assert!(request.encoded_len() < Peers::MESSAGE_BYTES_MAX);
    }
}
