//! The slots of one subject within one window, and how the histories of several nodes combine. Pure.

use std::collections::BTreeMap;

use crate::{
    Values, Window,
    slot::{Slot, Summary},
};

/// One subject's usage within a window.
#[derive(Debug, Clone, PartialEq)]
pub struct History {
    window: Window,
    /// By start time.
    slots: BTreeMap<u64, Slot>,
}

/// One step of a history.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Point {
    /// The start of the step.
    pub unix_s: u64,
    /// The time-weighted mean of the step's samples.
    pub mean: Values,
    /// The highest sample of the step.
    pub peak: Values,
}

impl History {
    /// Creates an empty history.
    pub fn new(window: Window) -> Self {
        Self { window, slots: BTreeMap::new() }
    }

    /// The window that the history covers.
    pub fn window(&self) -> Window {
        self.window
    }

    /// The steps that have samples, oldest first.
    pub fn points(&self) -> impl Iterator<Item = Point> {
        self.slots.values().map(|slot| {
            let values = |field: fn(Summary) -> f32| {
                slot.series.map(|summary| (summary.seconds > 0.0).then(|| f64::from(field(summary))))
            };
            Point {
                unix_s: slot.start_unix_s,
                mean: values(|summary| summary.mean),
                peak: values(|summary| summary.peak),
            }
        })
    }

    /// Encodes the history for another node.
    pub fn encode(&self) -> Vec<u8> {
        self.slots.values().flat_map(Slot::encode).collect()
    }

    /// Merges an encoded copy of the same subject's history. Of two steps, the one with more samples wins.
    pub fn merge(&mut self, encoded: &[u8]) {
        self.absorb(Slot::decode_all(encoded), Summary::merge);
    }

    /// Adds an encoded share of the subject's usage, such as another node's. Peaks become upper bounds.
    pub fn add(&mut self, encoded: &[u8]) {
        self.absorb(Slot::decode_all(encoded), Summary::add);
    }

    /// Takes in those slots that belong to the window.
    pub(crate) fn absorb(
        &mut self,
        slots: impl IntoIterator<Item = Slot>,
        combine: fn(Summary, Summary) -> Summary,
    ) {
        for slot in slots {
            if slot.range == self.window.range() && self.window.contains(slot.start_unix_s) {
                let entry = self.slots.entry(slot.start_unix_s);
                entry.and_modify(|existing| *existing = existing.combine(&slot, combine)).or_insert(slot);
            }
        }
    }
}
