//! The placement map.

/// The number of placement groups.
pub(crate) const GROUPS: usize = 1_024;
/// The number of slots per group.
pub(crate) const SLOTS: usize = 6;
/// The number of slots that every code uses. Only 4+2 uses the later ones.
pub(super) const FIRST_SLOTS: usize = 3;

/// Returns a block's permanent placement group. Consecutive blocks are in different groups.
pub(crate) fn group_of(data: &[u8; 16], block: u32) -> usize {
    let [.., a, b, c, d] = *data;
    let number = u32::from_be_bytes([a, b, c, d]).wrapping_add(block);
    usize::try_from(number).unwrap_or_default() % GROUPS
}

/// Assigns one shard of every block in a group to a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Slot<D> {
    pub(crate) disk: D,
    /// Whether the disk is still backfilling the slot.
    pub(crate) is_filling: bool,
    /// The previous disk, which keeps each shard until the new disk has it.
    pub(crate) former: Option<D>,
}

/// A group's slots. A slot is `None` if the cluster has too few disks with space.
pub(crate) type Group<D> = [Option<Slot<D>>; SLOTS];

/// The slots of all placement groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Map<D>(Vec<Group<D>>);

impl<D: Copy> Default for Map<D> {
    fn default() -> Self {
        Self(vec![[None; SLOTS]; GROUPS])
    }
}

impl<D: Copy + PartialEq> Map<D> {
    pub(crate) fn new(groups: Vec<Group<D>>) -> Self {
        Self(groups)
    }

    /// All groups, in order.
    pub(crate) fn groups(&self) -> &[Group<D>] {
        &self.0
    }

    pub(crate) fn groups_mut(&mut self) -> &mut [Group<D>] {
        &mut self.0
    }

    /// Replaces the identifiers of the disks. A disk without a new one loses its slots.
    pub(crate) fn rename<T>(&self, rename: impl Fn(D) -> Option<T>) -> Map<T> {
        let rename_slot = |slot: Option<Slot<D>>| {
            let Slot { disk, is_filling, former } = slot?;
            Some(Slot { disk: rename(disk)?, is_filling, former: former.and_then(&rename) })
        };
        Map(self.0.iter().map(|group| group.map(rename_slot)).collect())
    }

    /// Marks the slots of these groups and disks as backfilled. Returns whether the map changed.
    pub(crate) fn finish_backfill(&mut self, filled: &[(usize, D)]) -> bool {
        let mut has_changed = false;
        for &(group, disk) in filled {
            let slots = self.0.get_mut(group).into_iter().flatten().flatten();
            for slot in slots.filter(|slot| slot.disk == disk && slot.is_filling) {
                *slot = Slot { disk, is_filling: false, former: None };
                has_changed = true;
            }
        }
        has_changed
    }
}
