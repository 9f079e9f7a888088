//! What would be unreadable or lost without some disks.
//!
//! An *outage* gives the [`Power`] of each disk. A silent disk is presumed to hold what the map assigns to it.

use super::{Census, Cohort, Model, Piece, State, topology::is_decodable};
use crate::planted;

/// The supposed state of a disk's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Power {
    On,
    /// The node is off, and will return with its data.
    Off,
    /// The node is off, and may never return.
    Lost,
}

/// What an outage does to a block, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    Readable,
    Unavailable,
    /// The block stays unreadable unless a lost node returns.
    Lost,
    /// The block is unreadable even with all nodes on.
    AlreadyBroken,
}

/// The effect of an outage on all blocks, including garbage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Loss {
    /// Data that is unavailable or lost.
    pub(crate) unreadable_bytes: u64,
    pub(crate) lost_bytes: u64,
    /// Data that is uploaded before the outage could be unreadable too.
    pub(crate) affects_new_data: bool,
}

fn survives(pieces: impl Iterator<Item = Piece>, outage: &[Power]) -> bool {
    is_decodable(pieces.filter(|piece| outage[piece.disk] == Power::On))
        || planted::has("loss-ignores-objects")
}

impl Model {
    /// What happens to the data if the disks in `lost` fail, and all other silent disks return later.
    pub(crate) fn loss(&self, census: &Census, lost: &[usize]) -> Loss {
        let power = |disk: usize| match self.disks[disk].responds() {
            _ if lost.contains(&disk) => Power::Lost,
            true => Power::On,
            false => Power::Off,
        };
        let outage: Vec<_> = (0..self.disks.len()).map(power).collect();
        self.outage_loss(census, &outage)
    }

    pub(crate) fn outage_loss(&self, census: &Census, outage: &[Power]) -> Loss {
        let mut loss = Loss::default();
        let unseen_bytes = self.mean_group_bytes();
        for group in 0..self.groups.len() {
            loss.affects_new_data |= !survives(self.new_pieces(group), outage);
            for Cohort { pieces, is_manifest, bytes } in self.cohorts(group, census, unseen_bytes) {
                if is_manifest {
                    continue;
                }
                match self.effect(group, &pieces, outage) {
                    Effect::Readable | Effect::AlreadyBroken => {}
                    Effect::Unavailable => loss.unreadable_bytes += bytes,
                    Effect::Lost => {
                        loss.unreadable_bytes += bytes;
                        loss.lost_bytes += bytes;
                    }
                }
            }
        }
        loss
    }

    /// The effect on a block that has these `pieces` on the responding disks.
    pub(crate) fn effect(&self, group: usize, pieces: &[Piece], outage: &[Power]) -> Effect {
        if survives(pieces.iter().copied(), outage) {
            return Effect::Readable;
        }
        let awaited = self.awaited_disks(outage);
        if awaited.len() < self.shards_needed(pieces) {
            return Effect::AlreadyBroken;
        }
        let is_lost = |disk: usize| outage[disk] == Power::Lost;
        let mut holders = pieces.iter().map(|piece| piece.disk).chain(awaited.iter().copied());
        let presumed = self.presumed_pieces(group, pieces).filter(|piece| awaited.contains(&piece.disk));
        let remaining = presumed.chain(pieces.iter().copied()).filter(|piece| !is_lost(piece.disk));
        if holders.any(is_lost) && !is_decodable(remaining) { Effect::Lost } else { Effect::Unavailable }
    }

    /// Whether silent disks may hold all pieces of a block, which a census then lacks. A block is on a single
    /// disk only in a mirror, or until a new disk is filled.
    pub(crate) fn may_hide_blocks(&self, outage: &[Power]) -> bool {
        let is_mirror = self.topology.promise().domains <= 2;
        match self.awaited_disks(outage).len() {
            0 => false,
            1 => is_mirror || (0..self.groups.len()).any(|group| self.is_filling(group)),
            _ => true,
        }
    }

    /// The silent disks that still have their data. An offline disk of a running node is missing or replaced.
    fn awaited_disks(&self, outage: &[Power]) -> Vec<usize> {
        let is_gone = |disk: usize| outage[disk] == Power::On && self.topology.state(disk) == State::Offline;
        (0..self.disks.len()).filter(|disk| !self.disks[*disk].responds() && !is_gone(*disk)).collect()
    }

    /// The pieces that the disks of a block's group should have.
    fn presumed_pieces(&self, group: usize, pieces: &[Piece]) -> impl Iterator<Item = Piece> {
        let code = self.best_code(pieces);
        let slots = self.map.groups()[group].iter().enumerate();
        slots.filter_map(move |(index, slot)| {
            let slot = (*slot)?;
            let disk = if slot.is_filling { slot.former? } else { slot.disk };
            Some(Piece { disk, code, shard: code.shard_of(index)? })
        })
    }
}
