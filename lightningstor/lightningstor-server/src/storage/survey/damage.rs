//! The pieces that failed a read and have not been replaced, as on a full disk. Disks still list them.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use lightningstor_extents::BlockId;

use super::Report;
use crate::storage::{
    placement::Piece,
    shards::{ShardId, group},
};

/// The known damage of all responding disks.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// The disks and IDs of each group's damaged pieces.
    pieces: BTreeMap<usize, BTreeSet<(usize, BlockId)>>,
    /// The disks with more damage than they report.
    pub(crate) uncounted_disks: Vec<usize>,
}

impl Damage {
    pub(super) fn new(reports: &[Report]) -> Self {
        let mut damage = Self::default();
        for (disk, report) in reports.iter().enumerate() {
            for block in &report.damaged {
                damage.pieces.entry(group(*block)).or_default().insert((disk, *block));
            }
            if report.has_more_damage {
                damage.uncounted_disks.push(disk);
            }
        }
        damage
    }

    pub(super) fn groups(&self) -> BTreeSet<usize> {
        self.pieces.keys().copied().collect()
    }

    pub(super) fn fingerprint(&self, group: usize) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.pieces.get(&group).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns a block's pieces without the damaged ones.
    pub(crate) fn intact(&self, id: ShardId, mut pieces: Vec<Piece>) -> Vec<Piece> {
        if let Some(damaged) = self.pieces.get(&id.group()) {
            pieces.retain(|piece| !damaged.contains(&(piece.disk, id.of_piece(*piece))));
        }
        pieces
    }
}
