//! All disks of the cluster, as if they were here: those of this process are asked directly, the others through theirs.

mod error;
mod local;
mod peers;
mod readers;
mod service;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use lightningstor_extents::{BlockId, DataId, DiskId};
use lightningstor_proto::v1;

pub(crate) use self::{
    error::DiskError,
    local::{Due, LocalDisk},
    peers::Peers,
    service::PeersApi,
};
use crate::cluster::Cluster;

/// Pieces of data that another process is asked to delete at a time. A large object may have 10,000, and many die together.
const DELETED_MAX: usize = 100_000;

/// All disks. Clones are of the same ones.
#[derive(Debug, Clone)]
pub(crate) struct Disks(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    own: Vec<LocalDisk>,
    cluster: Cluster,
    peers: Peers,
}

/// Whose blocks are told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) blocks: Vec<BlockId>,
    /// Where the next answer begins; `None`: these were the last.
    pub(crate) next_behind: Option<BlockId>,
}

impl Disks {
    pub(crate) fn new(own: Vec<LocalDisk>, cluster: Cluster, peers: Peers) -> Self {
        Self(Arc::new(Inner { own, cluster, peers }))
    }

    /// The disks of this process.
    pub(crate) fn own(&self) -> &[LocalDisk] {
        &self.0.own
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.0.peers
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    fn own_disk(&self, disk: DiskId) -> Option<&LocalDisk> {
        self.0.own.iter().find(|own| own.id() == disk)
    }

    /// Whether nobody has to be asked for what a disk has.
    pub(crate) fn is_own(&self, disk: DiskId) -> bool {
        self.own_disk(disk).is_some()
    }

    /// Whether the disk would answer now, as far as is known.
    pub(crate) fn is_silent(&self, disk: DiskId) -> bool {
        !self.is_own(disk) && self.address(disk).is_none_or(|address| self.0.peers.is_silent(&address))
    }

    /// Whether the disk would take new data now, as far as is known.
    pub(crate) fn takes_data(&self, disk: DiskId) -> bool {
        match self.own_disk(disk) {
            Some(own) => own.disk().failure().is_none(),
            None => !self.is_silent(disk) && !self.0.cluster.view().has_failed(disk),
        }
    }

    /// How full a disk is, as its process last said.
    pub(crate) fn usage(&self, disk: DiskId) -> Option<v1::DiskUsage> {
        match self.own_disk(disk) {
            Some(own) => Some(own.usage()),
            None => self
                .0
                .peers
                .disks(&self.address(disk)?)?
                .into_iter()
                .find(|usage| usage.disk_id == disk.0[..]),
        }
    }

    /// Whether every process is known to look for copies of a block whose head names another code. Earlier releases do not.
    pub(crate) fn all_read_recoded(&self) -> bool {
        self.0.cluster.view().with_data().all(|disk| self.is_own(disk) || self.usage(disk).is_some())
    }

    fn address(&self, disk: DiskId) -> Option<Arc<str>> {
        self.0.cluster.view().disks.get(&disk).map(|known| Arc::clone(&known.address))
    }

    /// The process that has a disk.
    fn peer(&self, disk: DiskId) -> Result<peers::Peer, DiskError> {
        let address = self.address(disk).ok_or(DiskError::Unknown(disk))?;
        self.0.peers.at(&address)
    }

    /// Writes a block. On return it is on the disk. What `is_moved` is not taken once its data has been deleted.
    pub(crate) async fn write(
        &self,
        disk: DiskId,
        block: BlockId,
        data: Bytes,
        is_moved: bool,
    ) -> Result<(), DiskError> {
        if let Some(own) = self.own_disk(disk) {
            return own.write(block, data, is_moved).await;
        }
        let (disk_id, block) = (id_bytes(disk), Some(block_message(block)));
        let request = v1::WriteBlockRequest { disk_id, block, data, is_moved };
        self.peer(disk)?.ask(async move |peer| peer.write_block(request).await).await.map(drop)
    }

    /// Reads a part of a block, as far as the block goes.
    pub(crate) async fn read(
        &self,
        disk: DiskId,
        block: BlockId,
        range: Range<usize>,
    ) -> Result<Bytes, DiskError> {
        match self.own_disk(disk) {
            Some(own) => own.read(block, range).await,
            None => self.read_elsewhere(disk, block, range, false).await,
        }
    }

    /// The same for who has other ways to the data: a disk that hangs fails at once.
    pub(crate) async fn read_hurried(
        &self,
        disk: DiskId,
        block: BlockId,
        range: Range<usize>,
    ) -> Result<Bytes, DiskError> {
        match self.own_disk(disk) {
            Some(own) => own.read_hurried(block, range).await,
            None => self.read_elsewhere(disk, block, range, true).await,
        }
    }

    async fn read_elsewhere(
        &self,
        disk: DiskId,
        block: BlockId,
        range: Range<usize>,
        is_hurried: bool,
    ) -> Result<Bytes, DiskError> {
        let number = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        let (from, bytes) = (number(range.start), number(range.end.saturating_sub(range.start)));
        let (disk_id, block) = (id_bytes(disk), Some(block_message(block)));
        let request = v1::ReadBlockRequest { disk_id, block, from, bytes, is_hurried };
        let answer = self.peer(disk)?.ask(async move |peer| peer.read_block(request).await).await?;
        Ok(answer.data)
    }

    /// Tells blocks of these groups behind one, in order.
    pub(crate) async fn list(
        &self,
        disk: DiskId,
        behind: Option<BlockId>,
        groups: &[usize],
    ) -> Result<Listed, DiskError> {
        if let Some(own) = self.own_disk(disk) {
            return Ok(own.list(behind, groups));
        }
        let groups = groups.iter().filter_map(|group| u32::try_from(*group).ok()).collect();
        let request =
            v1::ListBlocksRequest { disk_id: id_bytes(disk), behind: behind.map(block_message), groups };
        let answer = self.peer(disk)?.ask(async move |peer| peer.list_blocks(request).await).await?;
        let blocks = answer.blocks.iter().map(block_id).collect::<Result<_, _>>()?;
        Ok(Listed { blocks, next_behind: answer.next_behind.as_ref().map(block_id).transpose()? })
    }

    /// Which of these blocks the disk has.
    pub(crate) async fn find(&self, disk: DiskId, blocks: &[BlockId]) -> Result<Vec<bool>, DiskError> {
        if let Some(own) = self.own_disk(disk) {
            return Ok(blocks.iter().map(|block| own.has(*block)).collect());
        }
        let blocks = blocks.iter().copied().map(block_message).collect();
        let request = v1::FindBlocksRequest { disk_id: id_bytes(disk), blocks };
        Ok(self.peer(disk)?.ask(async move |peer| peer.find_blocks(request).await).await?.is_there)
    }

    /// Deletes all that these disks have of some data; returns how many blocks there were.
    ///
    /// Somebody who moves a block may have read it before and write it after. So a disk remembers for a while what was deleted,
    /// and who must know that nothing is left asks until no disk has had any.
    pub(crate) async fn delete(&self, disks: &[DiskId], data: &[DataId]) -> Result<u64, DiskError> {
        let mut asked: FuturesUnordered<_> = disks.iter().map(|disk| self.delete_on(*disk, data)).collect();
        let mut blocks = 0;
        while let Some(deleted) = asked.next().await {
            blocks += deleted?;
        }
        Ok(blocks)
    }

    async fn delete_on(&self, disk: DiskId, data: &[DataId]) -> Result<u64, DiskError> {
        if let Some(own) = self.own_disk(disk) {
            return own.delete(data).await;
        }
        let mut blocks = 0;
        for some in data.chunks(DELETED_MAX) {
            let request = deletion(disk, some);
            blocks += self.peer(disk)?.ask(async move |peer| peer.delete_data(request).await).await?.blocks;
        }
        Ok(blocks)
    }

    /// Asks a disk to see whether it has all that it is to have of these groups.
    pub(crate) async fn check(&self, disk: DiskId, groups: &[usize]) -> Result<(), DiskError> {
        if let Some(own) = self.own_disk(disk) {
            own.checks().add(groups);
            return Ok(());
        }
        let groups = groups.iter().filter_map(|group| u32::try_from(*group).ok()).collect();
        let request = v1::CheckGroupsRequest { disk_id: id_bytes(disk), groups };
        self.peer(disk)?.ask(async move |peer| peer.check_groups(request).await).await.map(drop)
    }
}

fn deletion(disk: DiskId, data: &[DataId]) -> v1::DeleteDataRequest {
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
    Ok(BlockId { data: DataId(sixteen(&block.data_id)?), index: block.index })
}

/// The bytes of an id.
fn sixteen(id: &Bytes) -> Result<[u8; 16], DiskError> {
    id[..].try_into().map_err(|_other| DiskError::Failed(format!("an id has 16 bytes, not {}", id.len())))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn deletion_is_no_larger_than_a_message_can_be() {
        let request = deletion(DiskId([1; 16]), &[DataId([2; 16]); DELETED_MAX]);
        assert!(request.encoded_len() < Peers::MESSAGE_BYTES_MAX);
    }
}
