//! Every state that can be reached, breadth first, so the way to the first one that breaks a promise is a shortest one.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasherDefault, Hasher},
};

use super::{Action, State};

pub(super) struct Explored {
    pub(super) states: Vec<State>,
    /// From where each state was reached first, and how.
    ways: Vec<Option<(usize, Action)>>,
    /// From where a step leads to each state.
    before: Vec<Vec<usize>>,
    /// The promise that the last state breaks; nothing was explored behind it.
    pub(super) broken: Option<&'static str>,
}

impl Explored {
    pub(super) fn from(start: State) -> Explored {
        let mut known = HashMap::with_hasher(BuildHasherDefault::<FieldHasher>::new());
        known.insert(start.representative(), 0_usize);
        let mut found =
            Explored { states: vec![start], ways: vec![None], before: vec![vec![]], broken: None };
        let mut at = 0;
        while at < found.states.len() && found.broken.is_none() {
            for action in found.states[at].actions() {
                let next = found.states[at].after(action);
                match known.entry(next.representative()) {
                    Entry::Occupied(same) => found.before[*same.get()].push(at),
                    Entry::Vacant(new) => {
                        new.insert(found.states.len());
                        found.states.push(next);
                        found.ways.push(Some((at, action)));
                        found.before.push(vec![at]);
                        found.broken = next.breaks();
                    }
                }
                if found.broken.is_some() {
                    break;
                }
            }
            at += 1;
        }
        found
    }

    /// The first state from which no way leads to a wanted one.
    pub(super) fn dead_end(&self, wanted: impl Fn(&State) -> bool) -> Option<usize> {
        let mut leads: Vec<bool> = self.states.iter().map(wanted).collect();
        let mut open: Vec<usize> = (0..leads.len()).filter(|at| leads[*at]).collect();
        while let Some(at) = open.pop() {
            for &before in &self.before[at] {
                if !std::mem::replace(&mut leads[before], true) {
                    open.push(before);
                }
            }
        }
        leads.iter().position(|leads| !leads)
    }

    /// What was done until a state was reached, and the state.
    pub(super) fn path(&self, to: usize) -> String {
        let steps = std::iter::successors(self.ways[to], |(before, _)| self.ways[*before]);
        let steps: Vec<String> = steps.map(|(_, action)| format!("- {action:?}\n")).collect();
        let steps: String = steps.into_iter().rev().collect();
        format!("{steps}{:?}", self.states[to])
    }
}

/// One multiplication per field. A state has dozens of small fields, and SipHash is slow in a debug build.
#[derive(Default)]
struct FieldHasher(u64);

impl Hasher for FieldHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte);
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.write_usize(usize::from(value));
    }

    fn write_usize(&mut self, value: usize) {
        self.0 = self.0.wrapping_add(value as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}
