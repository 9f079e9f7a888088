//! Object data as it is stored, for backups and restores. Nothing is decrypted.
//!
//! A version that is added to a running cloud gets new data IDs, because its old ones may be garbage or
//! belong to another object.

use bytes::Bytes;
use lightningstor_extents::DataId;
use metadata_store::{Compare, Write};
use uuid::Uuid;

use super::{DataStore, intents::INTENT_TTL_S, put_garbage};
use crate::{
    clock,
    commits::{Change, CommitError, Commits},
    metadata::{
        head::{Head, StoredCode},
        keys,
        records::GarbageRecord,
    },
    storage::{
        blocks::{Block, BlockError, Blocks},
        placement::ErasureCode,
    },
};

/// One write intent for all parts of an object.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) intent: Compare,
    pub(crate) ids: Vec<DataId>,
    pub(crate) code: StoredCode,
}

impl Reservation {
    /// Returns the head with the reserved data IDs.
    pub(crate) fn relocate(&self, head: &Head) -> Head {
        let mut relocated = head.clone();
        relocated.details.is_shared = false;
        for (stored, id) in relocated.details.stored.iter_mut().zip(&self.ids) {
            if head.details.encryption.is_some() {
                stored.key_id = stored.key_context().clone();
            }
            stored.data_id = Bytes::copy_from_slice(&id.0);
            stored.set_code(self.code);
        }
        relocated
    }

    /// Makes `change` remove the intent. The commit fails if the data has been garbage-collected.
    pub(crate) fn claim(&self, change: &mut Change) {
        change.compares.push(self.intent.clone());
        change.writes.push(Write::Delete { key: self.intent.key.clone() });
    }
}

/// All blocks in order, with their stored sizes.
fn raw_blocks(head: &Head) -> impl Iterator<Item = Block> + Send + use<> {
    head.blocks().map(|block| {
        let code = StoredCode::try_from(block.code).unwrap_or_default().into();
        Block { data: block.data, number: block.number, code, bytes: block.bytes }
    })
}

impl DataStore {
    pub(crate) fn blocks(&self) -> &Blocks {
        &self.blocks
    }

    /// Commits a write intent for a copy of the head's data. It is not renewed, so it allows for the size.
    pub(crate) async fn reserve(&self, commits: &Commits, head: &Head) -> Result<Reservation, CommitError> {
        let new_id = || DataId(Uuid::now_v7().into_bytes());
        let mut ids = vec![new_id()];
        ids.resize_with(head.details.stored.len().max(1), new_id);
        let key = keys::garbage(clock::unix_s() + INTENT_TTL_S + (head.summary.bytes >> 20), ids[0]);
        let record = GarbageRecord { is_pending: true, ..GarbageRecord::new(&ids, 0) };
        let writes = vec![put_garbage(&key, &record)];
        let version = commits.commit(Change { writes, ..Change::default() }).await?;
        Ok(Reservation { intent: Compare { key, version }, ids, code: self.blocks.code().into() })
    }

    /// Writes a block. It is replicated if the cloud no longer uses its erasure code.
    pub(crate) async fn write_raw(&self, block: Block, data: &Bytes) -> Result<(), BlockError> {
        let code = if self.blocks.code() == block.code { block.code } else { ErasureCode::Copies };
        self.blocks.write(Block { code, ..block }, data).await
    }

    /// Copies the data of `source` to the IDs of its relocated head.
    pub(crate) async fn copy_raw(&self, source: &Head, target: &Head) -> Result<(), BlockError> {
        for (from, to) in raw_blocks(source).zip(raw_blocks(target)) {
            let data = self.blocks.read(from, 0..from.bytes).await?;
            self.write_raw(to, &data).await?;
        }
        Ok(())
    }
}
