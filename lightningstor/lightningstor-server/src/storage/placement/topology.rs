//! Disks and their failure domains, and how many failures a block survives on them.

use std::collections::BTreeSet;

use super::ErasureCode;

/// A disk of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    /// A number that the disks of one node share.
    pub(crate) node: usize,
    pub(crate) zone: usize,
    /// The disk's relative share of the data.
    pub(crate) weight: u64,
    pub(crate) state: State,
    /// The disk's node may be switched off at any time.
    pub(crate) in_maintenance: bool,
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
}

impl State {
    /// Whether the disk stays in the cluster. Offline and failed disks do, because they may return.
    pub(super) fn remains(self) -> bool {
        !matches!(self, Self::Draining | Self::Leaving)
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

/// The disks, grouped into failure domains: nodes, or disks if there is only one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Topology {
    members: Vec<Member>,
    is_single_node: bool,
    /// The domains with a disk that remains.
    domains: BTreeSet<usize>,
    zone_count: usize,
    disk_count: usize,
}

impl Topology {
    pub(crate) fn new(members: Vec<Member>) -> Self {
        let staying = members.iter().filter(|member| member.state != State::Leaving);
        let is_single_node = count_distinct(staying.map(|member| member.node)) <= 1;
        let remaining = || members.iter().enumerate().filter(|(_, member)| member.state.remains());
        let domains = remaining().map(|(disk, member)| if is_single_node { disk } else { member.node });
        Self {
            is_single_node,
            domains: domains.collect(),
            zone_count: count_distinct(remaining().map(|(_, member)| member.zone)),
            disk_count: remaining().count(),
            members,
        }
    }

    /// The same topology with some disks in another state.
    pub(super) fn with_state(&self, disks: &[usize], state: State) -> Self {
        let mut members = self.members.clone();
        for disk in disks {
            members[*disk].state = state;
        }
        Self::new(members)
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    pub(crate) fn is_single_node(&self) -> bool {
        self.is_single_node
    }

    pub(super) fn state(&self, disk: usize) -> State {
        self.members[disk].state
    }

    pub(super) fn domain(&self, disk: usize) -> usize {
        if self.is_single_node { disk } else { self.members[disk].node }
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
        if code == ErasureCode::Copies { self.disk_count.clamp(1, code.slots()) } else { code.slots() }
    }

    /// The number of failures that blocks of this code are meant to survive.
    pub(crate) fn promised_tolerance(&self, code: ErasureCode) -> usize {
        code.parity_shards().min(self.domains.len().saturating_sub(1))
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

fn count_distinct(numbers: impl Iterator<Item = usize>) -> usize {
    let mut numbers: Vec<_> = numbers.collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers.len()
}
