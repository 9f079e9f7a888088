//! Chooses the disks for a new block, and decides when it may be acknowledged.
//!
//! A domain that is off catches up later, but a full one does not. A block is therefore rejected unless
//! enough domains have space for all of its redundancy. It is acknowledged once it survives one more failure.

use std::cmp::Reverse;

use super::{ErasureCode, Map, Piece, SLOTS, State, Topology};
use crate::planted;

/// Whether a disk can take a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Ready {
        free_bytes: u64,
    },
    Full,
    /// The disk's node responds, but a write does not finish.
    Stalled,
    /// The disk is unreachable or unwritable.
    Off,
}

/// Why a block cannot be acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    Full,
    /// Too few failure domains take the block.
    Unavailable {
        available: usize,
        needed: usize,
    },
}

/// The progress of one block's write.
#[derive(Debug)]
pub(crate) struct Upload<'a> {
    topology: &'a Topology,
    code: ErasureCode,
    group: usize,
    conditions: Vec<Condition>,
    /// The disk that the map assigns to each slot.
    assigned: [Option<usize>; SLOTS],
    /// The disk that each slot's piece was sent to, unless that failed.
    chosen: [Option<usize>; SLOTS],
    written: Vec<usize>,
}

impl<'a> Upload<'a> {
    /// `conditions` has an entry for each disk.
    pub(crate) fn new(
        topology: &'a Topology,
        map: &Map<usize>,
        group: usize,
        code: ErasureCode,
        conditions: Vec<Condition>,
    ) -> Self {
        let assigned = map.groups()[group].map(|slot| Some(slot?.disk));
        Self { topology, code, group, conditions, assigned, chosen: [None; SLOTS], written: Vec::new() }
    }

    /// Returns the pieces to write now: at first all, and later replacements for those that failed.
    pub(crate) fn next_writes(&mut self) -> Result<Vec<Piece>, Rejection> {
        let mut writes = Vec::new();
        let width = self.topology.width(self.code);
        for shares_domain in [false, true] {
            for uses_spare in [false, true] {
                for slot in 0..self.code.slots() {
                    if self.chosen[slot].is_none()
                        && (!uses_spare || self.chosen.iter().flatten().count() < width)
                        && let Some(disk) = self.choose(slot, shares_domain, uses_spare)
                    {
                        self.chosen[slot] = Some(disk);
                        let shard = self.code.shard_of(slot).unwrap_or_default();
                        writes.push(Piece { disk, code: self.code, shard });
                    }
                }
            }
        }
        let chosen: Vec<_> = self.chosen.into_iter().flatten().collect();
        self.check(&chosen).map(|()| writes)
    }

    fn choose(&self, slot: usize, shares_domain: bool, uses_spare: bool) -> Option<usize> {
        let topology = self.topology;
        let chosen = || self.chosen.into_iter().flatten();
        let is_free = |disk: &usize| {
            matches!(self.conditions[*disk], Condition::Ready { .. }) && chosen().all(|other| other != *disk)
        };
        let is_usable = |disk: &usize| {
            let is_apart = |other| topology.domain(other) != topology.domain(*disk);
            is_free(disk) && (shares_domain || chosen().all(is_apart))
        };
        if !uses_spare {
            return self.assigned[slot].filter(is_usable);
        }
        // The assigned disk shares a domain, and the promise allows that.
        let keeps_assigned = self.code == ErasureCode::Copies
            && self.assigned[slot].as_ref().is_some_and(is_free)
            && topology.count_domains(chosen()) >= topology.promise().domains;
        if keeps_assigned {
            return None;
        }
        // A second piece on a node is worth its space only if no other node has one.
        if shares_domain && chosen().count() > 1 {
            return None;
        }
        let members = topology.members();
        let spares = (0..members.len()).filter(|disk| topology.state(*disk) == State::Active);
        spares.filter(is_usable).min_by_key(|disk| {
            let member = members[*disk];
            let same_zone = chosen().filter(|other| members[*other].zone == member.zone).count();
            let free_order = match self.conditions[*disk] {
                Condition::Ready { free_bytes } => free_bytes.checked_ilog2(),
                _ => None,
            };
            (member.in_maintenance, same_zone, Reverse(free_order), (disk + self.group) % members.len())
        })
    }

    /// Checks whether pieces on these disks are enough.
    fn check(&self, disks: &[usize]) -> Result<(), Rejection> {
        if planted::has("upload-to-one-node") && !disks.is_empty() {
            return Ok(());
        }
        let topology = self.topology;
        let available = topology.count_domains(disks.iter().copied());
        let domains = topology.domains().len().max(1);
        let is_coded = self.code != ErasureCode::Copies;
        let promised = if is_coded { domains.min(self.code.slots()) } else { topology.promise().domains };
        let quorum = self.code.data_shards() + 1;
        if available >= promised && (!is_coded || available >= quorum) {
            return Ok(());
        }
        let reachable = self.count_domains_except(&[Condition::Off]);
        let full = reachable - self.open_domains();
        // Only a mirror continues on one disk, also beside further domains that are full.
        let is_mirror = promised <= quorum;
        let needed = match is_coded {
            true => quorum,
            false if is_mirror => (reachable - full).clamp(1, promised),
            false => reachable.clamp(1, quorum),
        };
        let disks_needed = if is_mirror { 1 } else { quorum };
        let has_quorum = available >= needed && disks.len() >= disks_needed;
        if domains - full < promised || !has_quorum && full > 0 {
            return Err(Rejection::Full);
        }
        if has_quorum {
            Ok(())
        } else {
            Err(Rejection::Unavailable { available, needed: needed.max(disks_needed) })
        }
    }

    /// The number of domains that are neither off nor full.
    pub(crate) fn open_domains(&self) -> usize {
        self.count_domains_except(&[Condition::Off, Condition::Full])
    }

    fn count_domains_except(&self, excluded: &[Condition]) -> usize {
        let remaining = (0..self.conditions.len()).filter(|disk| self.topology.members()[*disk].counts());
        self.topology.count_domains(remaining.filter(|disk| !excluded.contains(&self.conditions[*disk])))
    }

    /// Records that a pending write is durable.
    pub(crate) fn succeed(&mut self, disk: usize) {
        if self.chosen.contains(&Some(disk)) {
            self.written.push(disk);
        }
    }

    /// Gives up a pending write. [`Self::next_writes`] then replaces it.
    pub(crate) fn fail(&mut self, disk: usize, condition: Condition) {
        let is_off = condition == Condition::Stalled && !self.topology.spans_nodes();
        self.conditions[disk] = if is_off { Condition::Off } else { condition };
        for chosen in &mut self.chosen {
            chosen.take_if(|chosen| *chosen == disk);
        }
    }

    /// The disks whose writes have not ended.
    pub(crate) fn pending(&self) -> Vec<usize> {
        self.chosen.into_iter().flatten().filter(|disk| !self.written.contains(disk)).collect()
    }

    /// Whether the block may be acknowledged.
    pub(crate) fn is_durable(&self) -> bool {
        self.check(&self.written).is_ok()
    }

    /// Whether an assigned disk lacks its piece.
    pub(crate) fn needs_repair(&self) -> bool {
        let slots = self.code.slots();
        self.chosen[..slots] != self.assigned[..slots] || !self.pending().is_empty()
    }
}
