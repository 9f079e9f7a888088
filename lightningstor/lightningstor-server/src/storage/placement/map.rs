//! The placement map.

/// The number of placement groups.
pub(crate) const GROUPS: usize = 1_024;
/// The number of slots per group.
pub(crate) const SLOTS: usize = 6;

/// Returns a block's permanent placement group. Consecutive blocks are in different groups.
pub(crate) fn group_of(data: &[u8; 16], block: u32) -> usize {
    let [.., a, b, c, d] = *data;
    let number = u32::from_be_bytes([a, b, c, d]).wrapping_add(block);
    usize::try_from(number).unwrap_or_default() % GROUPS
}

/// Assigns one shard of every block in a group to a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot<D> {
    pub(crate) disk: D,
    /// Whether the disk is still backfilling the slot.
    pub(crate) is_filling: bool,
    /// The previous disk, which keeps the shards until the backfill finishes.
    pub(crate) former: Option<D>,
}

/// A group's slots. A slot is `None` if the cluster has too few disks.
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
    /// Builds a map from `groups`, padded with empty ones.
    pub(crate) fn new(groups: impl IntoIterator<Item = Group<D>>) -> Self {
        let empty_groups = std::iter::repeat([None; SLOTS]);
        Self(groups.into_iter().chain(empty_groups).take(GROUPS).collect())
    }

    /// All groups, in order.
    pub(crate) fn groups(&self) -> &[Group<D>] {
        &self.0
    }

    pub(crate) fn groups_mut(&mut self) -> &mut [Group<D>] {
        &mut self.0
    }

    /// Marks a disk's slots in these groups as backfilled. Returns whether the map changed.
    pub(crate) fn finish_backfill(&mut self, disk: D, groups: &[usize]) -> bool {
        let mut has_changed = false;
        for group in groups {
            let slots = self.0.get_mut(*group).into_iter().flatten().flatten();
            for slot in slots.filter(|slot| slot.disk == disk && slot.is_filling) {
                *slot = Slot { disk, is_filling: false, former: None };
                has_changed = true;
            }
        }
        has_changed
    }
}
