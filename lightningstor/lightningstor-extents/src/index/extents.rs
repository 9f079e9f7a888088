//! The space usage of each extent. Totals and work lists are updated with every change, so that no query
//! visits all extents.

use std::collections::{BTreeMap, BTreeSet};

use crate::extent::ExtentHandle;

/// Compaction starts when garbage exceeds the live data divided by this, plus some slack.
const GARBAGE_DIVISOR: u64 = 8;
/// The slack is the extent size divided by this.
const SLACK_DIVISOR: u32 = 32;
/// A disk that is short of space rewrites an extent whose residue exceeds its live data divided by this.
const RESIDUE_DIVISOR: u32 = 64;
/// Fewer pages do not justify a scan of an extent.
const RECLAIMED_PAGES_MIN: u32 = 16;

/// The space usage of one extent. Sizes are in 4 KiB pages.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ExtentState {
    /// The end of the last record.
    pub(crate) end: u32,
    /// The pages of live blocks and tombstones.
    pub(crate) live: u32,
    pub(crate) live_blocks: u32,
    pub(crate) dead_blocks: u32,
    pub(crate) tombstone_records: u32,
    /// The pages of dead blocks, except for the first page of each, which holds its header.
    pub(crate) punchable: u32,
    /// The value of `punchable` when this process last began to punch holes.
    pub(crate) punched: u32,
    /// The part of `punchable` that is deallocated.
    pub(crate) holes: u32,
    pub(crate) needs_summary: bool,
}

impl ExtentState {
    pub(super) fn add_dead_block(&mut self, pages: u32) {
        self.dead_blocks += 1;
        self.punchable += pages - 1;
    }

    fn dead(&self) -> u32 {
        self.end.saturating_sub(self.live)
    }

    fn reclaimable(&self) -> u32 {
        if self.punchable >= self.holes + RECLAIMED_PAGES_MIN { self.punchable - self.holes } else { 0 }
    }

    fn needs_punch(&self) -> bool {
        self.punchable >= self.punched + RECLAIMED_PAGES_MIN
    }

    /// Whether the residue, which is the garbage that punching cannot free, justifies a rewrite.
    fn has_much_residue(&self) -> bool {
        let residue = self.dead_blocks + self.tombstone_records;
        // A rewrite itself adds a tombstone record, which must not cause the next rewrite.
        let is_progress = self.dead_blocks > 0 || residue >= RECLAIMED_PAGES_MIN;
        is_progress && residue > self.live / RESIDUE_DIVISOR
    }

    /// The share of garbage in thousandths, unless the garbage is negligible.
    fn garbage_ratio(&self, slack: u32) -> Option<u64> {
        (self.dead() > slack / 2).then(|| u64::from(self.dead()) * 1_000 / u64::from(self.end))
    }
}

/// Sums over all extents, in 4 KiB pages.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) pages: u64,
    pub(crate) live: u64,
    pub(crate) reclaimable: u64,
}

/// The extents of a disk, by number.
#[derive(Debug, Default)]
pub(crate) struct ExtentTable {
    extents: BTreeMap<u32, (ExtentHandle, ExtentState)>,
    /// The pages of garbage that never justify compaction.
    slack: u32,
    totals: Totals,
    by_garbage_ratio: BTreeSet<(u64, u32)>,
    unpunched: BTreeSet<u32>,
    with_residue: BTreeSet<u32>,
    unsummarized: BTreeSet<u32>,
}

impl ExtentTable {
    pub(super) fn new(extent_pages_max: u32) -> Self {
        Self { slack: extent_pages_max / SLACK_DIVISOR, ..Self::default() }
    }

    /// Adds a new extent, whose records are not accounted for yet.
    pub(crate) fn insert(&mut self, extent: ExtentHandle, end: u32, needs_summary: bool) {
        let state = ExtentState { end, needs_summary, ..ExtentState::default() };
        self.account(extent.number, &ExtentState::default(), &state);
        self.extents.insert(extent.number, (extent, state));
    }

    /// Changes an extent's state, if the extent still exists.
    pub(crate) fn update(&mut self, number: u32, change: impl FnOnce(&mut ExtentState)) {
        let Some((_, state)) = self.extents.get_mut(&number) else { return };
        let old = *state;
        change(state);
        let new = *state;
        self.account(number, &old, &new);
    }

    pub(super) fn remove(&mut self, number: u32) -> Option<ExtentState> {
        let (_, state) = self.extents.remove(&number)?;
        self.account(number, &state, &ExtentState::default());
        Some(state)
    }

    fn account(&mut self, number: u32, old: &ExtentState, new: &ExtentState) {
        let adjust = |total: &mut u64, old: u32, new: u32| *total = *total + u64::from(new) - u64::from(old);
        adjust(&mut self.totals.pages, old.end, new.end);
        adjust(&mut self.totals.live, old.live, new.live);
        adjust(&mut self.totals.reclaimable, old.reclaimable(), new.reclaimable());
        let rank = |state: &ExtentState| state.garbage_ratio(self.slack).map(|ratio| (ratio, number));
        replace(&mut self.by_garbage_ratio, rank(old), rank(new));
        let relist = |list: &mut BTreeSet<u32>, was_listed: bool, is_listed: bool| {
            replace(list, was_listed.then_some(number), is_listed.then_some(number));
        };
        relist(&mut self.unpunched, old.needs_punch(), new.needs_punch());
        relist(&mut self.with_residue, old.has_much_residue(), new.has_much_residue());
        relist(&mut self.unsummarized, old.needs_summary, new.needs_summary);
    }

    pub(crate) fn get(&self, number: u32) -> Option<&ExtentHandle> {
        self.extents.get(&number).map(|(extent, _)| extent)
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    pub(crate) fn last_number(&self) -> Option<u32> {
        self.extents.last_key_value().map(|(number, _)| *number)
    }

    pub(crate) fn last_with_records(&self) -> Option<&(ExtentHandle, ExtentState)> {
        self.extents.values().rev().find(|(_, state)| state.end > 1)
    }

    /// Extents by descending garbage ratio, if the disk has enough garbage to justify compaction.
    pub(crate) fn with_garbage(&self) -> impl Iterator<Item = &ExtentHandle> {
        let Totals { pages, live, .. } = self.totals;
        let is_due = pages.saturating_sub(live) > live / GARBAGE_DIVISOR + u64::from(self.slack);
        let ranks = self.by_garbage_ratio.iter().rev().take_while(move |_| is_due);
        ranks.filter_map(|(_, number)| self.get(*number))
    }

    /// Extents with much garbage that only a rewrite can free.
    pub(crate) fn with_residue(&self) -> impl Iterator<Item = &ExtentHandle> {
        self.with_residue.iter().filter_map(|number| self.get(*number))
    }

    /// An extent with newly dead blocks.
    pub(crate) fn next_unpunched(&self) -> Option<&ExtentHandle> {
        self.get(*self.unpunched.first()?)
    }

    /// An extent without a summary, other than the last one, which may still grow.
    pub(crate) fn next_unsummarized(&self) -> Option<&ExtentHandle> {
        self.get(*self.unsummarized.range(..self.last_number()?).next_back()?)
    }
}

fn replace<T: Ord>(set: &mut BTreeSet<T>, old: Option<T>, new: Option<T>) {
    if old == new {
        return;
    }
    if let Some(old) = old {
        set.remove(&old);
    }
    set.extend(new);
}
