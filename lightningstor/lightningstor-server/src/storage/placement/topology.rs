//! Disks and their failure domains, and how many failures a block survives on them.

use std::collections::BTreeSet;

use super::{ErasureCode, map::FIRST_SLOTS};

/// A disk of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    /// A number that the disks of one node share.
    pub(crate) node: usize,
    /// A number that the disks on one file system share.
    pub(crate) device: usize,
    pub(crate) zone: usize,
    /// The disk's relative share of the data.
    pub(crate) weight: u64,
    pub(crate) state: State,
    /// The disk's node may be switched off at any time.
    pub(crate) in_maintenance: bool,
    /// The promise does not count on the disk, which therefore takes no data.
    pub(crate) is_standby: bool,
}

impl Member {
    /// Whether the promise counts on the disk.
    pub(crate) fn counts(self) -> bool {
        self.state.remains() && !self.is_standby
    }
}

/// The redundancy of replicated data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Promise {
    /// The number of disks that have a block.
    pub(crate) copies: usize,
    /// The number of failure domains that these disks are in.
    pub(crate) domains: usize,
    /// Failure domains are nodes. Otherwise they are devices.
    pub(crate) spans_nodes: bool,
}

impl Promise {
    /// As much as the number of disks and nodes allows, whatever their size.
    pub(crate) const FULL: Self = Self { copies: FIRST_SLOTS, domains: FIRST_SLOTS, spans_nodes: true };
}

impl Default for Promise {
    fn default() -> Self {
        Self::FULL
    }
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum State {
    /// The disk is in service.
    Active,
    /// The disk is being emptied, and keeps its shards until other disks have them.
    Draining,
    /// Like `Draining`, but even if the data then tolerates fewer failures.
    Leaving,
    /// The disk's process has been unresponsive for too long.
    Offline,
    /// The disk is unwritable. It serves the shards that it has until other disks have them.
    Failed,
    /// The disk would be active, but is a standby. Only [`Topology::state`] has this state.
    Standby,
}

impl State {
    /// Whether the disk stays in the cluster. Offline and failed disks do, because they may return.
    pub(super) fn remains(self) -> bool {
        !matches!(self, Self::Draining | Self::Leaving | Self::Standby)
    }
}

/// A shard or copy of a block on one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Piece {
    pub(crate) disk: usize,
    pub(crate) code: ErasureCode,
    pub(crate) shard: u8,
}

impl Piece {
    /// The piece's bit in a set of shards, which has one byte per code.
    fn bit(self) -> u32 {
        1 << (self.code as u8 * 8 + self.shard)
    }
}

fn has_enough_shards(shards: u32, code: ErasureCode) -> bool {
    (shards >> (code as u8 * 8) & 0xff).count_ones() as usize >= code.data_shards()
}

fn is_readable(shards: u32) -> bool {
    ErasureCode::ALL.iter().any(|code| has_enough_shards(shards, *code))
}

/// Whether a block can be read from these pieces, in any code.
pub(super) fn is_decodable(pieces: impl Iterator<Item = Piece>) -> bool {
    is_readable(pieces.fold(0, |shards, piece| shards | piece.bit()))
}

/// Whether a block can be read from its pieces of one code.
pub(crate) fn is_readable_as(pieces: &[Piece], code: ErasureCode) -> bool {
    has_enough_shards(pieces.iter().fold(0, |shards, piece| shards | piece.bit()), code)
}

/// The disks, grouped into failure domains: nodes if the promise spans them, and otherwise devices.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Topology {
    members: Vec<Member>,
    /// The promise as it was made. The disks may since have become too few for it.
    recorded: Promise,
    spans_nodes: bool,
    /// The domains with a disk that counts.
    domains: BTreeSet<usize>,
    zone_count: usize,
    disk_count: usize,
}

impl Topology {
    /// If all disks that count have failed or are leaving, the largest standby takes their place.
    pub(crate) fn new(mut members: Vec<Member>, promise: Promise) -> Self {
        if !members.iter().any(|member| member.counts() && member.state != State::Failed) {
            let active = members.iter_mut().filter(|member| member.state == State::Active);
            if let Some(largest) = active.max_by_key(|member| member.weight) {
                largest.is_standby = false;
            }
        }
        let staying = members.iter().filter(|member| member.state != State::Leaving && !member.is_standby);
        let spans_nodes = promise.spans_nodes && count_distinct(staying.map(|member| member.node)) > 1;
        let counted = || members.iter().filter(|member| member.counts());
        let domains = counted().map(|member| if spans_nodes { member.node } else { member.device });
        Self {
            recorded: promise,
            spans_nodes,
            domains: domains.collect(),
            zone_count: count_distinct(counted().map(|member| member.zone)),
            disk_count: counted().count(),
            members,
        }
    }

    /// The same topology with some disks in another state.
    pub(super) fn with_state(&self, disks: &[usize], state: State) -> Self {
        let mut members = self.members.clone();
        for disk in disks {
            members[*disk].state = state;
        }
        Self::new(members, self.recorded)
    }

    /// The same disks with another promise, which also counts on the standbys that `admits` selects.
    pub(super) fn with_promise(&self, promise: Promise, admits: impl Fn(usize) -> bool) -> Self {
        let mut members = self.members.clone();
        for (disk, member) in members.iter_mut().enumerate() {
            member.is_standby = member.is_standby && !admits(disk);
        }
        Self::new(members, promise)
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// Whether failure domains are nodes.
    pub(crate) fn spans_nodes(&self) -> bool {
        self.spans_nodes
    }

    pub(super) fn recorded_promise(&self) -> Promise {
        self.recorded
    }

    /// The promise, lowered to the number of disks and domains that remain.
    pub(crate) fn promise(&self) -> Promise {
        let copies = self.recorded.copies.min(self.disk_count).max(1);
        // The copies of the last node are spread over its devices.
        let is_last_node = self.recorded.spans_nodes && !self.spans_nodes;
        let domains_max = if is_last_node { copies } else { self.recorded.domains.min(copies) };
        let domains = domains_max.min(self.domains.len()).max(1);
        Promise { copies, domains, spans_nodes: self.spans_nodes }
    }

    /// Whether blocks of an erasure code have enough domains. Its fallback needs the full number of copies.
    pub(crate) fn supports(&self, code: ErasureCode) -> bool {
        self.domains.len() >= code.slots() && self.promise().domains == FIRST_SLOTS
    }

    pub(super) fn state(&self, disk: usize) -> State {
        match self.members[disk] {
            Member { state: State::Active, is_standby: true, .. } => State::Standby,
            member => member.state,
        }
    }

    pub(super) fn domain(&self, disk: usize) -> usize {
        let member = &self.members[disk];
        if self.spans_nodes { member.node } else { member.device }
    }

    /// Whether all other disks are standbys.
    pub(crate) fn counts_only(&self, disks: &[usize]) -> bool {
        (0..self.members.len()).all(|disk| disks.contains(&disk) || self.members[disk].is_standby)
    }

    pub(super) fn domains(&self) -> &BTreeSet<usize> {
        &self.domains
    }

    pub(super) fn disks_of(&self, domain: usize) -> Vec<usize> {
        (0..self.members.len()).filter(|disk| self.domain(*disk) == domain).collect()
    }

    pub(super) fn count_domains(&self, disks: impl Iterator<Item = usize>) -> usize {
        count_distinct(disks.map(|disk| self.domain(disk)))
    }

    pub(super) fn zone_count(&self) -> usize {
        self.zone_count
    }

    /// The number of pieces that a complete block has.
    pub(crate) fn width(&self, code: ErasureCode) -> usize {
        if code == ErasureCode::Copies { self.promise().copies } else { code.slots() }
    }

    /// The number of failures that blocks of this code are meant to survive.
    pub(crate) fn promised_tolerance(&self, code: ErasureCode) -> usize {
        code.parity_shards().min(self.promise().domains - 1)
    }

    /// The number of domains, up to two, whose failure a block always survives. `None` if it is unreadable.
    pub(super) fn tolerance(&self, pieces: impl IntoIterator<Item = Piece>) -> Option<usize> {
        let mut shards_by_domain: Vec<(usize, u32)> = Vec::new();
        for piece in pieces {
            let domain = self.domain(piece.disk);
            match shards_by_domain.iter_mut().find(|(other, _)| *other == domain) {
                Some((_, shards)) => *shards |= piece.bit(),
                None => shards_by_domain.push((domain, piece.bit())),
            }
        }
        let survives = |first: usize, second: usize| {
            let mut remaining = 0;
            for (index, (_, shards)) in shards_by_domain.iter().enumerate() {
                if index != first && index != second {
                    remaining |= shards;
                }
            }
            is_readable(remaining)
        };
        let count = shards_by_domain.len();
        if !survives(count, count) {
            return None;
        }
        if !(0..count).all(|failed| survives(failed, failed)) {
            return Some(0);
        }
        let survives_two = (0..count).all(|first| (0..first).all(|second| survives(first, second)));
        Some(1 + usize::from(survives_two))
    }
}

pub(super) fn count_distinct(numbers: impl Iterator<Item = usize>) -> usize {
    let mut numbers: Vec<_> = numbers.collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers.len()
}
