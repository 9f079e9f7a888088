//! Breadth-first search of all reachable states, which gives a shortest trace to the first invariant
//! violation.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasherDefault, Hasher},
};

use super::{Action, State};

pub(super) struct StateGraph {
    pub(super) states: Vec<State>,
    /// For each state, the state and action by which it was first reached.
    parents: Vec<Option<(usize, Action)>>,
    /// For each state, all states with a transition to it.
    predecessors: Vec<Vec<usize>>,
    /// The invariant that the last state violates, which ended the search.
    pub(super) violation: Option<&'static str>,
}

impl StateGraph {
    pub(super) fn explore(start: State) -> StateGraph {
        let mut visited = HashMap::with_hasher(BuildHasherDefault::<FieldHasher>::new());
        visited.insert(start.canonical(), 0_usize);
        let mut graph = StateGraph {
            states: vec![start],
            parents: vec![None],
            predecessors: vec![vec![]],
            violation: None,
        };
        let mut index = 0;
        while index < graph.states.len() && graph.violation.is_none() {
            for action in graph.states[index].actions() {
                let next = graph.states[index].apply(action);
                match visited.entry(next.canonical()) {
                    Entry::Occupied(entry) => graph.predecessors[*entry.get()].push(index),
                    Entry::Vacant(entry) => {
                        entry.insert(graph.states.len());
                        graph.states.push(next);
                        graph.parents.push(Some((index, action)));
                        graph.predecessors.push(vec![index]);
                        graph.violation = next.violated_invariant();
                    }
                }
                if graph.violation.is_some() {
                    break;
                }
            }
            index += 1;
        }
        graph
    }

    /// Returns the first state from which no goal state is reachable.
    pub(super) fn dead_end(&self, is_goal: impl Fn(&State) -> bool) -> Option<usize> {
        let mut reaches_goal: Vec<bool> = self.states.iter().map(is_goal).collect();
        let mut stack: Vec<usize> = (0..reaches_goal.len()).filter(|index| reaches_goal[*index]).collect();
        while let Some(index) = stack.pop() {
            for &predecessor in &self.predecessors[index] {
                if !std::mem::replace(&mut reaches_goal[predecessor], true) {
                    stack.push(predecessor);
                }
            }
        }
        reaches_goal.iter().position(|reaches_goal| !reaches_goal)
    }

    /// Formats the actions that lead to a state, followed by that state.
    pub(super) fn path(&self, to: usize) -> String {
        let steps = std::iter::successors(self.parents[to], |(predecessor, _)| self.parents[*predecessor]);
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
