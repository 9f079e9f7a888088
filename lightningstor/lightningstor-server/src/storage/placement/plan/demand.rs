//! The slots and bytes that each group needs.

use crate::storage::placement::{Contact, ErasureCode, Holding, Model, Promise, map::FIRST_SLOTS};

/// The use of the slots that only 4+2 has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LaterSlots {
    Needed,
    /// They locate shards that are being converted.
    Ending,
    Unused,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// The size of a first and of a later slot. During a conversion, the larger of the old and new size.
    pub(super) bytes: [u64; 2],
    /// The size of one more piece, if the disks have different blocks.
    pub(super) unseen_bytes: u64,
    /// The number of first slots that need a disk.
    pub(super) first_slots: usize,
    /// The number of domains that these slots need, if that is fewer.
    pub(super) domains_min: Option<usize>,
    pub(super) later_slots: LaterSlots,
    /// A first slot may take the disk of a later one, because the data has more need of it there.
    pub(super) gives_up_later_slots: bool,
    /// The group has erasure-coded blocks that are not being converted.
    pub(super) keeps_shards: bool,
    /// The group is known to have no blocks.
    pub(super) is_empty: bool,
}

impl Demand {
    /// A forecast assumes that conversions are done, and scales the data by `forecast_percent`.
    pub(super) fn of_groups(model: &Model, forecast_percent: Option<u64>) -> Vec<Self> {
        let mut slot_counts = vec![0; model.disks.len()];
        for slot in model.map.groups().iter().flatten().flatten() {
            slot_counts[slot.disk] += 1;
        }
        let demand = |group| {
            let mut demand = Self::new(model, group, forecast_percent.is_some());
            // Earlier releases report only the total of a disk.
            if model.has_outdated_disks && model.groups[group].0.is_empty() {
                let outdated =
                    model.slot_disks(group).filter(|disk| model.disks[*disk].contact == Contact::Outdated);
                let means =
                    outdated.map(|disk| model.disks[disk].used_bytes / u64::max(slot_counts[disk], 1));
                demand.bytes = [means.min().unwrap_or_default(); 2];
            }
            demand.bytes = demand.bytes.map(|bytes| bytes * forecast_percent.unwrap_or(100) / 100);
            demand
        };
        (0..model.groups.len()).map(demand).collect()
    }

    fn new(model: &Model, group: usize, is_forecast: bool) -> Self {
        let contents = &model.groups[group];
        let mut bytes = [0; 2];
        let mut piece_bytes = 0;
        let mut codes = Vec::new();
        for Holding { piece, is_manifest, tally } in contents.kinds() {
            let new_code = model.conversion(piece.code, is_manifest).unwrap_or(piece.code);
            let old_code = if is_forecast { new_code } else { piece.code };
            let data_bytes = tally.bytes * piece.code.data_shards() as u64;
            for (half, total) in bytes.iter_mut().enumerate() {
                let users = [old_code, new_code].into_iter().filter(|code| code.slots() > half * FIRST_SLOTS);
                *total += users.map(|code| data_bytes / code.data_shards() as u64).max().unwrap_or_default();
            }
            piece_bytes = piece_bytes.max(tally.bytes / tally.blocks.max(1));
            if !is_manifest {
                codes.push(old_code);
            }
        }
        let unknown =
            model.slot_disks(group).filter(|disk| model.disks[*disk].contact != Contact::Current).count();
        let wide = ErasureCode::FourAndTwo;
        // With that many silent disks, a readable block could be on them alone.
        let may_be_wide = model.has_outdated_disks || unknown >= wide.data_shards();
        let has_later_slots = model.map.groups()[group][FIRST_SLOTS..].iter().any(Option::is_some);
        let is_wide = codes.contains(&wide) || may_be_wide && has_later_slots;
        let is_kept = |code| model.conversion(code, false).is_none();
        let later_slots = if model.target() == wide || is_wide && is_kept(wide) {
            LaterSlots::Needed
        } else if is_wide {
            LaterSlots::Ending
        } else {
            LaterSlots::Unused
        };
        let keeps_shards = codes.iter().any(|code| *code != ErasureCode::Copies && is_kept(*code));
        let has_shards =
            keeps_shards || later_slots == LaterSlots::Needed || model.target() != ErasureCode::Copies;
        let promise = if has_shards { Promise::FULL } else { model.topology.recorded_promise() };
        Self {
            bytes,
            first_slots: promise.copies,
            domains_min: (promise.domains < promise.copies).then_some(promise.domains),
            unseen_bytes: if contents.is_uniform() { 0 } else { piece_bytes },
            later_slots,
            gives_up_later_slots: later_slots != LaterSlots::Needed || !is_wide && !codes.is_empty(),
            keeps_shards,
            is_empty: contents.0.is_empty() && unknown == 0,
        }
    }
}
