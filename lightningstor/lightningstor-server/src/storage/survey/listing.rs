//! Merges the disks' listings of some groups into blocks with all of their pieces.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use futures::future::try_join_all;
use lightningstor_extents::{BlockId, DiskId};
use tokio::{task::yield_now, time::timeout};

use super::Survey;
use crate::storage::{
    disks::{DiskError, Disks},
    placement::Piece,
    shards::ShardId,
};

const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Yields blocks in the order of their data IDs, and holds about one page per disk.
#[derive(Debug)]
pub(crate) struct Listing {
    disks: Disks,
    groups: Vec<usize>,
    cursors: Vec<Cursor>,
}

#[derive(Debug)]
struct Cursor {
    index: usize,
    disk: DiskId,
    buffer: VecDeque<BlockId>,
    /// The end of the last page.
    after: Option<BlockId>,
    has_ended: bool,
}

impl Cursor {
    async fn advance(&mut self, disks: &Disks, groups: &[usize]) -> Result<(), DiskError> {
        let page = timeout(PAGE_TIMEOUT, disks.list(self.disk, self.after, groups)).await;
        let page = page.map_err(|_elapsed| DiskError::Unreachable("the listing timed out".to_owned()))??;
        self.after = page.next_after;
        self.has_ended = page.next_after.is_none();
        self.buffer.extend(page.blocks);
        Ok(())
    }
}

impl Listing {
    pub(crate) fn new(disks: &Disks, survey: &Survey, groups: &[usize]) -> Self {
        let cursor = |index: usize| Cursor {
            index,
            disk: survey.view.ids[index],
            buffer: VecDeque::new(),
            after: None,
            has_ended: groups.is_empty(),
        };
        let cursors = survey.model.holders(groups).into_iter().map(cursor).collect();
        Self { disks: disks.clone(), groups: groups.to_vec(), cursors }
    }

    /// Returns further blocks, possibly none, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<(ShardId, Vec<Piece>)>>, DiskError> {
        let Some(slowest) = self.slowest() else { return Ok(None) };
        let mut pages = Vec::new();
        for cursor in &mut self.cursors {
            if !cursor.has_ended && cursor.after == slowest {
                pages.push(cursor.advance(&self.disks, &self.groups));
            }
        }
        try_join_all(pages).await?;
        // Listing a local disk never yields.
        yield_now().await;
        // The slowest disk may have more pieces of its last data ID.
        let end = self.slowest().flatten().map(|block| block.data);
        let mut blocks = BTreeMap::new();
        for cursor in &mut self.cursors {
            let count = cursor.buffer.partition_point(|block| end.is_none_or(|end| block.data < end));
            for shard in cursor.buffer.drain(..count).filter_map(ShardId::from_block_id) {
                let (_, pieces) =
                    blocks.entry((shard.data, shard.number)).or_insert_with(|| (shard, Vec::new()));
                pieces.push(shard.piece(cursor.index));
            }
        }
        Ok(Some(blocks.into_values().collect()))
    }

    /// The position of the unfinished cursor that is furthest behind.
    fn slowest(&self) -> Option<Option<BlockId>> {
        self.cursors.iter().filter(|cursor| !cursor.has_ended).map(|cursor| cursor.after).min()
    }
}
