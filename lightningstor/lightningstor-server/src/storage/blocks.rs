//! Reads and writes blocks across the disks of their placement groups.
//!
//! A block's head names the code that its upload asked for. The block may have any other: it was written
//! while too few disks responded, or converted later.

mod read;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use lightningstor_extents::{DataId, DiskId};
use parking_lot::Mutex;

use crate::storage::{
    cluster::View,
    disks::{DiskError, Disks},
    encryption::CryptoError,
    placement::{CodeError, ErasureCode, Scheme},
    shards::ShardId,
};

/// A cloneable handle to the cluster's block storage.
#[derive(Debug, Clone)]
pub(crate) struct Blocks {
    disks: Disks,
    configured_code: ErasureCode,
    /// The placement groups in which each disk may have missed a write.
    repair_hints: Arc<Mutex<BTreeMap<DiskId, BTreeSet<usize>>>>,
    has_failed_read: Arc<AtomicBool>,
}

/// Describes one block of an object's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) data: DataId,
    pub(crate) number: u32,
    pub(crate) code: ErasureCode,
    pub(crate) bytes: usize,
}

/// An error while reading or writing a block.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockError {
    #[error("no disks are available")]
    NoDisks,
    #[error("too few nodes or disks have free space to store the data redundantly")]
    Full,
    #[error("{available} nodes or disks can take the data, but {needed} are required")]
    NoQuorum {
        available: usize,
        needed: usize,
        #[source]
        last_error: Option<DiskError>,
    },
    #[error("block {number} of data {data} is not on any reachable disk")]
    Lost { data: DataId, number: u32 },
    #[error(transparent)]
    Code(#[from] CodeError),
    #[error(transparent)]
    Decryption(#[from] CryptoError),
}

impl Block {
    pub(crate) fn shard(self, shard: u8) -> ShardId {
        ShardId { data: self.data, number: self.number, code: self.code, shard }
    }
}

impl Blocks {
    /// `configured_code` is this process's `disks.redundancy`.
    pub(crate) fn new(disks: Disks, configured_code: ErasureCode) -> Self {
        Self { disks, configured_code, repair_hints: Arc::default(), has_failed_read: Arc::default() }
    }

    /// Prompts a check for lost objects.
    pub(crate) fn record_failed_read(&self) {
        self.has_failed_read.store(true, Ordering::Relaxed);
    }

    /// Whether a read has failed since the last call.
    pub(crate) fn take_failed_read(&self) -> bool {
        self.has_failed_read.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Whether every disk that holds data is responding.
    pub(crate) fn all_disks_respond(&self) -> bool {
        self.disks.cluster().view().readable_disks().all(|disk| !self.disks.is_unresponsive(disk))
    }

    pub(crate) fn configured_code(&self) -> ErasureCode {
        self.configured_code
    }

    /// The cloud's scheme, or this process's setting until there is one.
    pub(crate) fn scheme(&self, view: &View) -> Scheme {
        let recorded = view.scheme.as_ref().and_then(|record| {
            let code = ErasureCode::from_name(&record.scheme)?;
            Some(Scheme { code, is_recorded: true, converts_all: record.converts_all })
        });
        recorded.unwrap_or(Scheme { code: self.configured_code, is_recorded: false, converts_all: false })
    }

    /// The code for new data: that of the scheme, or replication if too few nodes exist or respond.
    pub(crate) fn code(&self) -> ErasureCode {
        let view = self.disks.cluster().view();
        let code = self.scheme(&view).target(&view.topology);
        let is_possible = code == ErasureCode::Copies || self.upload(&view, 0, code, 1).next_writes().is_ok();
        if is_possible { code } else { ErasureCode::Copies }
    }

    /// Records that disks may have missed a write in `group`.
    fn add_repair_hints(&self, disks: impl Iterator<Item = DiskId>, group: usize) {
        let mut hints = self.repair_hints.lock();
        disks.for_each(|disk| hints.entry(disk).or_default().extend([group]));
    }

    /// Prompts disks to repair the groups in which they missed writes. Hints for unresponsive disks are kept.
    pub(crate) async fn send_repair_hints(&self) {
        let hints = std::mem::take(&mut *self.repair_hints.lock());
        for (disk, groups) in hints {
            let numbers: Vec<_> = groups.iter().copied().collect();
            if self.disks.is_unresponsive(disk) || self.disks.request_repair(disk, &numbers).await.is_err() {
                groups.into_iter().for_each(|group| self.add_repair_hints([disk].into_iter(), group));
            }
        }
    }
}
