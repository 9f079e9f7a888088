//! How well the stored data is protected.

use std::collections::BTreeMap;

use super::{Cohort, ErasureCode, Model, Piece};

/// The cohorts of the groups whose blocks were listed.
pub(crate) type Census = BTreeMap<usize, Vec<Cohort>>;

/// The state of all data. Sizes exclude redundancy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) data_bytes: u64,
    pub(crate) degraded_bytes: u64,
    pub(crate) unreadable_bytes: u64,
    /// Blocks that no returning disk would make readable: lost data, or remains of interrupted uploads.
    pub(crate) fragment_bytes: u64,
    /// Blocks with all of their redundancy that are being moved or converted.
    pub(crate) moving_bytes: u64,
    /// Blocks that repair can work on now, degraded or not.
    pub(crate) pending_bytes: u64,
    /// The number of further failures that all data survives.
    pub(crate) tolerance: usize,
    /// The number of groups whose copies are all on silent disks, so that their size is unknown.
    pub(crate) hidden_groups: usize,
    /// A group that needs a listing had none.
    pub(crate) is_estimate: bool,
}

impl Model {
    /// A group's cohorts. If all disks of its copies are silent, it is assumed to have some.
    pub(super) fn cohorts(&self, group: usize, census: &Census, unseen_bytes: u64) -> Vec<Cohort> {
        let mut cohorts = census.get(&group).cloned().unwrap_or_else(|| self.groups[group].cohorts());
        if self.is_hidden(group) {
            cohorts.push(Cohort { pieces: Vec::new(), is_manifest: false, bytes: unseen_bytes });
        }
        cohorts
    }

    fn is_hidden(&self, group: usize) -> bool {
        !self.assigned(group, ErasureCode::Copies).any(|piece| self.disks[piece.disk].responds())
    }

    pub(super) fn mean_group_bytes(&self) -> u64 {
        let used_bytes: u64 = self.disks.iter().map(|disk| disk.used_bytes).sum();
        (used_bytes / self.groups.len() as u64).max(1)
    }

    /// The responding disks' pieces of a block that is placed as the map says.
    pub(super) fn new_pieces(&self, group: usize) -> impl Iterator<Item = Piece> {
        let target = self.target();
        let responding =
            move |code| self.assigned(group, code).filter(|piece| self.disks[piece.disk].responds());
        let has_slots = self.assigned(group, target).count() == target.slots();
        let is_possible = has_slots && responding(target).count() > target.data_shards();
        responding(if is_possible { target } else { ErasureCode::Copies })
    }

    /// Whether a block would be unreadable even with the silent disks.
    pub(crate) fn is_fragment(&self, pieces: &[Piece]) -> bool {
        let silent = self.disks.iter().filter(|disk| !disk.responds());
        silent.count() < self.shards_needed(pieces)
    }

    /// The number of further shards that would make a block readable.
    pub(super) fn shards_needed(&self, pieces: &[Piece]) -> usize {
        let code = self.best_code(pieces);
        let shards = code
            .shards()
            .filter(|shard| pieces.iter().any(|piece| piece.code == code && piece.shard == *shard));
        code.data_shards().saturating_sub(shards.count())
    }

    /// Whether a census has every group that needs a listing.
    pub(crate) fn is_counted(&self, census: &Census) -> bool {
        (0..self.groups.len()).all(|group| census.contains_key(&group) || !self.needs_census(group))
    }

    pub(crate) fn health(&self, census: &Census) -> Health {
        let topology = &self.topology;
        let mut health = Health {
            tolerance: topology.promised_tolerance(self.target()),
            is_estimate: !self.is_counted(census),
            ..Health::default()
        };
        let all_respond = self.disks.iter().all(|disk| disk.responds());
        let unseen_bytes = self.mean_group_bytes();
        for group in 0..self.groups.len() {
            if !all_respond {
                health.hidden_groups += usize::from(self.is_hidden(group));
                health.tolerance =
                    health.tolerance.min(topology.tolerance(self.new_pieces(group)).unwrap_or(0));
            }
            for Cohort { pieces, is_manifest, bytes } in self.cohorts(group, census, unseen_bytes) {
                let Some(tolerance) = topology.tolerance(pieces.iter().copied()) else {
                    if self.is_fragment(&pieces) {
                        health.fragment_bytes += bytes;
                    } else {
                        health.data_bytes += bytes;
                        health.unreadable_bytes += bytes;
                        health.tolerance = 0;
                    }
                    continue;
                };
                let is_pending = self.is_pending(group, &pieces, is_manifest);
                health.pending_bytes += if is_pending { bytes } else { 0 };
                if tolerance < topology.promised_tolerance(self.best_code(&pieces)) {
                    health.degraded_bytes += bytes;
                } else if is_pending {
                    health.moving_bytes += bytes;
                }
                if !is_manifest {
                    health.data_bytes += bytes;
                    health.tolerance = health.tolerance.min(tolerance);
                }
            }
        }
        health
    }
}
