//! Decides which pieces of a block to write, and which to release.
//!
//! Rebuilds, catch-ups, moves and conversions are one operation: write the pieces that the map assigns, and
//! then release those that add nothing.

use super::{Contact, ErasureCode, Model, Piece, State, is_readable_as};

/// The code that a block should have, and the pieces to write for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rewrite {
    pub(crate) code: ErasureCode,
    pub(crate) writes: Vec<Piece>,
}

/// A piece that may be deleted once all of its `witnesses` are verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) piece: Piece,
    pub(crate) witnesses: Vec<Piece>,
}

fn of_code(pieces: &[Piece], code: ErasureCode) -> impl Iterator<Item = Piece> {
    pieces.iter().copied().filter(move |piece| piece.code == code)
}

impl Model {
    /// The disk whose process repairs a group. A disk that is being filled is preferred, which saves a hop.
    pub(crate) fn coordinator(&self, group: usize) -> Option<usize> {
        let slots = self.map.groups()[group].iter().flatten();
        let is_current = |disk: usize| self.disks[disk].contact == Contact::Current;
        let mut slots: Vec<_> = slots.filter(|slot| is_current(slot.disk)).collect();
        let rotation = group % slots.len().max(1);
        slots.rotate_left(rotation);
        let slot = slots.into_iter().min_by_key(|slot| !slot.is_filling);
        slot.map(|slot| slot.disk).or_else(|| Some(self.groups[group].0.first()?.piece.disk))
    }

    pub(crate) fn is_filling(&self, group: usize) -> bool {
        self.map.groups()[group].iter().flatten().any(|slot| slot.is_filling)
    }

    /// Whether a group may have blocks that are incomplete, misplaced or in another code.
    pub(crate) fn is_unsettled(&self, group: usize) -> bool {
        self.needs_listing(group)
            || self.groups[group]
                .cohorts()
                .iter()
                .any(|cohort| self.is_pending(group, &cohort.pieces, cohort.is_manifest))
    }

    /// Whether a block has a piece to write or to release now.
    pub(crate) fn is_pending(&self, group: usize, pieces: &[Piece], is_manifest: bool) -> bool {
        let Rewrite { code, writes } = self.rewrite(group, pieces, is_manifest);
        !writes.is_empty() || !self.releases(group, pieces, code).is_empty()
    }

    /// The code in which a block is best protected.
    pub(super) fn best_code(&self, pieces: &[Piece]) -> ErasureCode {
        let first = pieces.first().map_or(ErasureCode::Copies, |piece| piece.code);
        if pieces.iter().all(|piece| piece.code == first) {
            return first;
        }
        let codes = ErasureCode::ALL.into_iter().filter(|code| of_code(pieces, *code).next().is_some());
        let rank = |code: &ErasureCode| {
            let is_target = code.for_conversion() == self.target().for_conversion();
            (self.topology.tolerance(of_code(pieces, *code)), is_target)
        };
        codes.max_by_key(rank).unwrap_or(first)
    }

    /// Whether a block survives fewer failures than its code promises.
    pub(crate) fn is_degraded(&self, pieces: &[Piece]) -> bool {
        let promised = self.topology.promised_tolerance(self.best_code(pieces));
        self.topology.tolerance(pieces.iter().copied()) < Some(promised)
    }

    /// Plans the writes for a block. It is converted only if all of its new pieces can be written.
    pub(crate) fn rewrite(&self, group: usize, pieces: &[Piece], is_manifest: bool) -> Rewrite {
        let code = self.best_code(pieces);
        let can_write = |piece: &Piece| {
            let disk = self.disks[piece.disk];
            let shrinks = code == ErasureCode::Copies && piece.code != code;
            let free_bytes = if shrinks { disk.free_bytes } else { disk.upload_bytes() };
            let bytes = self.groups[group].block_bytes(is_manifest) / piece.code.data_shards() as u64;
            free_bytes > 0 && free_bytes >= bytes
        };
        if let Some(target) = self.conversion(code, is_manifest).filter(|_| is_readable_as(pieces, code)) {
            let assigned: Vec<_> = self.assigned(group, target).collect();
            let writes: Vec<_> = self.missing(group, pieces, target).collect();
            if self.is_complete(&assigned, target) && writes.iter().all(can_write) {
                return Rewrite { code: target, writes };
            }
        }
        let has_source = |piece: &Piece| Self::has_source(pieces, *piece);
        Rewrite {
            code,
            writes: self.missing(group, pieces, code).filter(has_source).filter(can_write).collect(),
        }
    }

    /// The pieces of an unreadable block can still be moved.
    fn has_source(pieces: &[Piece], piece: Piece) -> bool {
        is_readable_as(pieces, piece.code)
            || of_code(pieces, piece.code).any(|other| other.shard == piece.shard)
    }

    fn missing(&self, group: usize, pieces: &[Piece], code: ErasureCode) -> impl Iterator<Item = Piece> {
        self.assigned(group, code).filter(|piece| !pieces.contains(piece))
    }

    /// The assigned disks that lack a piece of this block, which they could get.
    pub(crate) fn lagging_disks(&self, group: usize, pieces: &[Piece]) -> Vec<usize> {
        let missing = self.missing(group, pieces, self.best_code(pieces));
        missing.filter(|piece| Self::has_source(pieces, *piece)).map(|piece| piece.disk).collect()
    }

    /// The disks whose backfill of a group is done. `lagging` comes from a listing of the group, if it needs one.
    pub(crate) fn filled_disks(&self, group: usize, lagging: Option<&[usize]>) -> Vec<usize> {
        let filling = self.map.groups()[group].iter().flatten().filter(|slot| slot.is_filling);
        let mut disks: Vec<_> =
            filling.map(|slot| slot.disk).filter(|disk| self.disks[*disk].responds()).collect();
        // A silent disk may have blocks that no other disk knows.
        let is_awaited =
            |disk: usize| !self.disks[disk].responds() && self.topology.state(disk) != State::Offline;
        if disks.is_empty() || self.slot_disks(group).any(is_awaited) {
            return Vec::new();
        }
        match lagging {
            Some(lagging) => disks.retain(|disk| !lagging.contains(disk)),
            None if self.needs_listing(group) => disks.clear(),
            None => {
                for cohort in self.groups[group].cohorts() {
                    let lagging = self.lagging_disks(group, &cohort.pieces);
                    disks.retain(|disk| !lagging.contains(disk));
                }
            }
        }
        disks
    }

    /// Whether pieces of one code have all of the code's redundancy.
    fn is_complete(&self, pieces: &[Piece], code: ErasureCode) -> bool {
        pieces.len() >= self.topology.width(code)
            && self.topology.tolerance(pieces.iter().copied()) >= Some(self.topology.promised_tolerance(code))
    }

    /// Returns the pieces that a block does not need if it keeps `code`.
    pub(crate) fn releases(&self, group: usize, pieces: &[Piece], code: ErasureCode) -> Vec<Release> {
        let assigned: Vec<_> = self.assigned(group, code).collect();
        let mut extras = pieces.to_vec();
        // An earlier release deletes its own pieces.
        extras
            .retain(|piece| !assigned.contains(piece) && self.disks[piece.disk].contact == Contact::Current);
        // A standby keeps what it has brought, which adds to the promised copies.
        extras.retain(|piece| self.topology.state(piece.disk) != State::Standby);
        if extras.is_empty() {
            return Vec::new();
        }
        extras.sort_by_key(|piece| self.topology.state(piece.disk) == State::Active);
        let tolerance = |pieces: &[Piece]| self.topology.tolerance(pieces.iter().copied());
        let required = tolerance(pieces).min(Some(self.topology.promised_tolerance(code)));
        let mut kept: Vec<_> = of_code(pieces, code).collect();
        extras.retain(|extra| {
            if extra.code != code {
                return !self.has_outdated_disks && self.is_complete(&kept, code);
            }
            let rest: Vec<_> = kept.iter().copied().filter(|piece| piece != extra).collect();
            let duplicates = rest.iter().filter(|piece| piece.shard == extra.shard).count();
            let duplicates_min = if code == ErasureCode::Copies { self.topology.width(code) } else { 1 };
            let is_surplus = duplicates >= duplicates_min && tolerance(&rest) >= required;
            if is_surplus {
                kept = rest;
            }
            is_surplus
        });
        let release = |piece: Piece| {
            let witnesses = kept.iter().filter(|other| piece.code != code || other.shard == piece.shard);
            Release { piece, witnesses: witnesses.copied().collect() }
        };
        extras.into_iter().map(release).collect()
    }
}
