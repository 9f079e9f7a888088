//! The placement map.

/// Groups of blocks.
pub(crate) const GROUPS: usize = 1_024;
/// Disks of a group.
pub(crate) const SLOTS: usize = 6;

/// The group of a block. It is the block's for good: neighbours of one piece of data are in different ones.
pub(crate) fn group_of(data: &[u8; 16], block: u32) -> usize {
    let [.., a, b, c, d] = *data;
    let number = u32::from_be_bytes([a, b, c, d]).wrapping_add(block);
    usize::try_from(number).unwrap_or_default() % GROUPS
}

/// The place of one shard of each block of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot<D> {
    /// The disk that has it.
    pub(crate) disk: D,
    /// The disk does not have all of it yet.
    pub(crate) is_filling: bool,
    /// The disk that had it before, and keeps it until then.
    pub(crate) former: Option<D>,
}

/// The disks of a group; `None` where there are too few of them.
pub(crate) type Group<D> = [Option<Slot<D>>; SLOTS];

/// The disks of all groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Map<D>(Vec<Group<D>>);

impl<D: Copy> Default for Map<D> {
    fn default() -> Self {
        Self(vec![[None; SLOTS]; GROUPS])
    }
}

impl<D: Copy + PartialEq> Map<D> {
    /// A map of these groups; those that are missing have no disks.
    pub(crate) fn new(groups: impl IntoIterator<Item = Group<D>>) -> Self {
        let none = std::iter::repeat([None; SLOTS]);
        Self(groups.into_iter().chain(none).take(GROUPS).collect())
    }

    /// All groups, in order.
    pub(crate) fn groups(&self) -> &[Group<D>] {
        &self.0
    }

    pub(crate) fn groups_mut(&mut self) -> &mut [Group<D>] {
        &mut self.0
    }

    /// The disk has everything of these groups that it is to have. Whether that is new.
    pub(crate) fn finish(&mut self, disk: D, groups: &[usize]) -> bool {
        let mut is_new = false;
        for group in groups {
            let slots = self.0.get_mut(*group).into_iter().flatten().flatten();
            for slot in slots.filter(|slot| slot.disk == disk && slot.is_filling) {
                *slot = Slot { disk, is_filling: false, former: None };
                is_new = true;
            }
        }
        is_new
    }
}
