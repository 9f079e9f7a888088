//! What each disk holds and how much more fits.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use super::{ErasureCode, Map, Piece, Scheme, State, Topology};

/// A rebuild or a conversion fills a disk up to this percentage, and leaves the rest to uploads.
pub(super) const REBUILD_PERCENT_MAX: u64 = 90;
/// Uploads leave a hundredth of a disk free, up to this. A conversion needs it to free the rest.
const WORKSPACE_BYTES_MAX: u64 = 256 << 20;

/// The totals of a set of pieces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tally {
    pub(crate) blocks: u64,
    pub(crate) bytes: u64,
    /// The sum of the hashes of the blocks' IDs, which does not depend on the shard.
    pub(crate) digest: u64,
}

/// A disk's pieces of one kind in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Holding {
    pub(crate) piece: Piece,
    /// Manifests are always replicated, and objects can be read without them.
    pub(crate) is_manifest: bool,
    pub(crate) tally: Tally,
}

/// Blocks of one group that have the same pieces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cohort {
    pub(crate) pieces: Vec<Piece>,
    pub(crate) is_manifest: bool,
    /// The size of the blocks without their redundancy.
    pub(crate) bytes: u64,
}

/// What the responding disks hold of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Contents(pub(crate) Vec<Holding>);

impl Contents {
    fn of_kind(&self, code: ErasureCode, is_manifest: bool) -> impl Iterator<Item = &Holding> {
        self.0.iter().filter(move |holding| holding.piece.code == code && holding.is_manifest == is_manifest)
    }

    /// The largest holding of each code, and of manifests.
    pub(super) fn kinds(&self) -> Vec<Holding> {
        let mut kinds: Vec<Holding> = Vec::new();
        for holding in &self.0 {
            let is_same = |kind: &&mut Holding| {
                kind.piece.code == holding.piece.code && kind.is_manifest == holding.is_manifest
            };
            match kinds.iter_mut().find(is_same) {
                Some(kind) if kind.tally.bytes < holding.tally.bytes => *kind = *holding,
                Some(_) => {}
                None => kinds.push(*holding),
            }
        }
        kinds
    }

    /// Whether the totals alone tell which pieces each block has.
    pub(crate) fn is_uniform(&self) -> bool {
        let kinds = self.kinds();
        let has_one_code = kinds.iter().filter(|kind| !kind.is_manifest).count() <= 1;
        kinds.iter().all(|kind| {
            let holdings = || self.of_kind(kind.piece.code, kind.is_manifest);
            // A few pieces of one code may belong to blocks that are complete in another.
            let is_independent =
                has_one_code || kind.is_manifest || holdings().count() >= kind.piece.code.slots();
            is_independent && holdings().all(|holding| holding.tally.digest == kind.tally.digest)
        })
    }

    /// The cohorts, assuming that a disk with more blocks has all those of a disk with fewer. That is exact
    /// for uniform contents.
    pub(super) fn cohorts(&self) -> Vec<Cohort> {
        let mut cohorts = Vec::new();
        for Holding { piece, is_manifest, tally } in self.kinds() {
            let holdings = || self.of_kind(piece.code, is_manifest);
            let block_bytes = tally.bytes * piece.code.data_shards() as u64 / tally.blocks.max(1);
            let mut counted = 0;
            while let Some(blocks) =
                holdings().map(|holding| holding.tally.blocks).filter(|blocks| *blocks > counted).min()
            {
                let holders = holdings().filter(|holding| holding.tally.blocks >= blocks);
                let pieces = holders.map(|holding| holding.piece).collect();
                cohorts.push(Cohort { pieces, is_manifest, bytes: (blocks - counted) * block_bytes });
                counted = blocks;
            }
        }
        cohorts
    }

    /// The mean size of the manifests or of the other blocks.
    pub(crate) fn block_bytes(&self, is_manifest: bool) -> u64 {
        let mut blocks = 0;
        let mut bytes = 0;
        for holding in self.0.iter().filter(|holding| holding.is_manifest == is_manifest) {
            blocks += holding.tally.blocks;
            bytes += holding.tally.bytes * holding.piece.code.data_shards() as u64;
        }
        (bytes / blocks.max(1)).max(1)
    }

    pub(super) fn bytes_on(&self, disk: usize) -> u64 {
        self.0.iter().filter(|holding| holding.piece.disk == disk).map(|holding| holding.tally.bytes).sum()
    }
}

/// How much is known about a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Contact {
    #[default]
    Silent,
    /// The disk's process runs an earlier release, which lists its blocks but reports no holdings.
    Outdated,
    Current,
}

/// A disk's space. All sizes of a silent disk are zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    pub(crate) contact: Contact,
    pub(crate) used_bytes: u64,
    /// The space for further pieces, which is zero on an unwritable disk.
    pub(crate) free_bytes: u64,
    pub(crate) is_unwritable: bool,
}

impl DiskSpace {
    pub(crate) fn responds(self) -> bool {
        self.contact != Contact::Silent
    }

    pub(crate) fn capacity(self) -> u64 {
        self.used_bytes + self.free_bytes
    }

    /// The free space that uploads and repair may use.
    pub(crate) fn upload_bytes(self) -> u64 {
        self.free_bytes.saturating_sub((self.capacity() / 100).min(WORKSPACE_BYTES_MAX))
    }
}

/// Why stored data is not converted to the scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Upgrade,
    Consent,
    Space,
}

/// The cluster at one moment.
#[derive(Debug, Clone)]
pub(crate) struct Model {
    pub(crate) topology: Topology,
    pub(crate) map: Arc<Map<usize>>,
    pub(crate) scheme: Scheme,
    pub(crate) disks: Vec<DiskSpace>,
    pub(crate) groups: Arc<[Contents]>,
    /// The groups whose totals include pieces that are known to be damaged.
    pub(crate) damaged_groups: BTreeSet<usize>,
    /// The size of the data in each code, without its redundancy and without manifests.
    data_bytes: BTreeMap<ErasureCode, u64>,
    stored_bytes: u64,
    /// The conversions that are allowed and fit, by the old code.
    conversions: BTreeMap<ErasureCode, ErasureCode>,
    pub(super) has_outdated_disks: bool,
}

impl Model {
    pub(crate) fn new(
        topology: Topology,
        map: Arc<Map<usize>>,
        scheme: Scheme,
        disks: Vec<DiskSpace>,
        groups: Arc<[Contents]>,
    ) -> Self {
        let mut data_bytes = BTreeMap::new();
        let mut stored_bytes = 0;
        for Holding { piece, is_manifest, tally } in groups.iter().flat_map(Contents::kinds) {
            let bytes = tally.bytes * piece.code.data_shards() as u64;
            stored_bytes += bytes;
            if !is_manifest {
                *data_bytes.entry(piece.code).or_default() += bytes;
            }
        }
        let has_outdated_disks = disks.iter().any(|disk| disk.contact == Contact::Outdated);
        let conversions = BTreeMap::new();
        let damaged_groups = BTreeSet::new();
        Self {
            topology,
            map,
            scheme,
            disks,
            groups,
            damaged_groups,
            data_bytes,
            stored_bytes,
            conversions,
            has_outdated_disks,
        }
        .decide_conversions()
    }

    /// The same cluster with some disks in another state.
    pub(super) fn with_state(&self, disks: &[usize], state: State) -> Self {
        self.with_topology(self.topology.with_state(disks, state))
    }

    pub(super) fn with_topology(&self, topology: Topology) -> Self {
        Self { topology, ..self.clone() }.decide_conversions()
    }

    /// The same cluster with another scheme.
    pub(crate) fn with_scheme(&self, scheme: Scheme) -> Self {
        Self { scheme, ..self.clone() }.decide_conversions()
    }

    fn decide_conversions(mut self) -> Self {
        let data_bytes: u64 = self.data_bytes.values().sum();
        let conversion = |code: ErasureCode| {
            let target = self.scheme.conversion(code, &self.topology)?;
            let limit = |disk: usize| self.disks[disk].capacity() / 100 * REBUILD_PERCENT_MAX;
            // Only copies take more space than another code.
            let fits = target != ErasureCode::Copies || data_bytes <= self.storable_bytes(target, limit);
            (fits && !self.has_outdated_disks).then_some((code, target))
        };
        self.conversions = ErasureCode::ALL.into_iter().filter_map(conversion).collect();
        self
    }

    /// The code that data converges to.
    pub(crate) fn target(&self) -> ErasureCode {
        self.scheme.target(&self.topology)
    }

    /// The code that blocks of `code` are being converted to.
    pub(super) fn conversion(&self, code: ErasureCode, is_manifest: bool) -> Option<ErasureCode> {
        self.conversions.get(&code).copied().filter(|_| !is_manifest)
    }

    /// Whether some stored data would tolerate fewer failures in the scheme.
    pub(crate) fn scheme_weakens_data(&self) -> bool {
        self.data_bytes.keys().any(|code| self.scheme.weakens(*code, &self.topology))
    }

    /// What keeps stored data in another code than the target.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let is_blocked = |code: &&ErasureCode| {
            code.for_conversion() != self.target().for_conversion() && !self.conversions.contains_key(code)
        };
        let code = *self.data_bytes.keys().find(is_blocked)?;
        Some(match self.scheme.conversion(code, &self.topology) {
            _ if self.has_outdated_disks => Obstacle::Upgrade,
            Some(_) => Obstacle::Space,
            None if self.scheme.is_recorded => Obstacle::Consent,
            None => Obstacle::Upgrade,
        })
    }

    /// How much more data can be uploaded, once the copies that are being added exist.
    pub(crate) fn usable_bytes(&self) -> u64 {
        let owed_bytes = self.owed_bytes();
        let space = |disk: usize| self.disks[disk].upload_bytes().saturating_sub(owed_bytes[disk]);
        let complete = |code| self.storable_bytes(code, space);
        // An upload omits a second copy in a domain if its disk is full.
        let largest_disks = self.domain_spaces(space, u64::max);
        let domains = self.topology.promise().domains.min(largest_disks.len());
        let incomplete = largest_disks.get(largest_disks.len() - domains).copied().unwrap_or_default();
        complete(self.target()).max(complete(ErasureCode::Copies)).max(incomplete)
    }

    /// The bytes that each disk has yet to receive for slots that no other disk gives up.
    fn owed_bytes(&self) -> Vec<u64> {
        let mut owed_bytes = vec![0; self.disks.len()];
        for (slots, contents) in self.map.groups().iter().zip(self.groups.iter()) {
            for (index, slot) in slots.iter().enumerate() {
                let Some(slot) = slot.filter(|slot| slot.is_filling && slot.former.is_none()) else {
                    continue;
                };
                let kinds = contents.kinds().into_iter().filter(|kind| index < kind.piece.code.slots());
                let slot_bytes: u64 = kinds.map(|kind| kind.tally.bytes).sum();
                owed_bytes[slot.disk] += slot_bytes.saturating_sub(contents.bytes_on(slot.disk));
            }
        }
        owed_bytes
    }

    /// The size of all blocks and manifests, without their redundancy.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    /// The `space` of each domain's disks in service, combined, in ascending order.
    fn domain_spaces(&self, space: impl Fn(usize) -> u64, combine: fn(u64, u64) -> u64) -> Vec<u64> {
        let mut by_domain = BTreeMap::<usize, u64>::new();
        for disk in self.disks_in_service() {
            let combined = by_domain.entry(self.topology.domain(disk)).or_default();
            *combined = combine(*combined, space(disk));
        }
        let mut spaces: Vec<_> = by_domain.into_values().collect();
        spaces.sort_unstable();
        spaces
    }

    /// How much data fits into the `space` of the disks in service, with all of its promised pieces.
    pub(super) fn storable_bytes(&self, code: ErasureCode, space: impl Fn(usize) -> u64) -> u64 {
        let domains = self.domain_spaces(&space, u64::saturating_add);
        let is_coded = code != ErasureCode::Copies;
        let spread = domains.len().min(if is_coded { code.slots() } else { self.topology.promise().domains });
        if spread == 0 || is_coded && spread <= code.data_shards() {
            return 0;
        }
        let mut disks: Vec<_> = self.disks_in_service().map(&space).collect();
        disks.sort_unstable();
        let width = self.topology.width(code).min(disks.len());
        piece_bytes(&domains, spread).min(piece_bytes(&disks, width)) * code.data_shards() as u64
    }

    pub(super) fn disks_in_service(&self) -> impl Iterator<Item = usize> {
        (0..self.disks.len()).filter(|disk| self.is_in_service(*disk))
    }

    pub(super) fn is_in_service(&self, disk: usize) -> bool {
        self.topology.state(disk) == State::Active
            && self.disks[disk].responds()
            && !self.disks[disk].is_unwritable
    }

    /// The disks of a group's slots, with the former ones.
    pub(super) fn slot_disks(&self, group: usize) -> impl Iterator<Item = usize> {
        self.map.groups()[group].iter().flatten().flat_map(|slot| [Some(slot.disk), slot.former]).flatten()
    }

    /// The pieces that the map assigns to a block.
    pub(super) fn assigned(&self, group: usize, code: ErasureCode) -> impl Iterator<Item = Piece> {
        let slots = self.map.groups()[group].iter().enumerate();
        slots.filter_map(move |(index, slot)| {
            Some(Piece { disk: (*slot)?.disk, code, shard: code.shard_of(index)? })
        })
    }

    /// Whether only a listing of the group's blocks can tell which pieces each has.
    pub(crate) fn needs_listing(&self, group: usize) -> bool {
        let is_outdated = |disk: usize| self.disks[disk].contact == Contact::Outdated;
        !self.groups[group].is_uniform() || self.has_outdated_disks && self.slot_disks(group).any(is_outdated)
    }

    /// Whether only a listing of the group's blocks can tell which intact pieces each has.
    pub(crate) fn needs_census(&self, group: usize) -> bool {
        self.needs_listing(group) || self.damaged_groups.contains(&group)
    }

    /// The approximate number of blocks, without manifests.
    pub(crate) fn block_count(&self) -> u64 {
        let kinds = self.groups.iter().flat_map(Contents::kinds);
        kinds.filter(|kind| !kind.is_manifest).map(|kind| kind.tally.blocks).sum()
    }

    /// The responding disks that may have pieces of these groups.
    pub(crate) fn holders(&self, groups: &[usize]) -> BTreeSet<usize> {
        let mut holders: BTreeSet<_> =
            (0..self.disks.len()).filter(|disk| self.disks[*disk].contact == Contact::Outdated).collect();
        for group in groups {
            holders.extend(self.groups[*group].0.iter().map(|holding| holding.piece.disk));
            holders.extend(self.slot_disks(*group).filter(|disk| self.disks[*disk].responds()));
        }
        holders
    }

    /// A hash of everything that a group's listing and repair depend on.
    pub(crate) fn fingerprint(&self, group: usize) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.topology, &self.conversions, &self.map.groups()[group], &self.groups[group]).hash(&mut hasher);
        for disk in self.slot_disks(group).map(|disk| self.disks[disk]) {
            let unreported_bytes = (disk.contact == Contact::Outdated).then_some(disk.used_bytes);
            let free_orders = [disk.free_bytes, disk.upload_bytes()].map(u64::checked_ilog2);
            (disk.contact, unreported_bytes, free_orders).hash(&mut hasher);
        }
        hasher.finish()
    }
}

/// How large `pieces` equal pieces can be in total, if each of the ascending `spaces` takes one per block.
fn piece_bytes(spaces: &[u64], pieces: usize) -> u64 {
    let mut remaining: u64 = spaces.iter().sum();
    let mut bytes = u64::MAX;
    // However large some spaces are, the others must take the remaining pieces of every block.
    for (pieces, largest) in (1..=pieces as u64).rev().zip(spaces.iter().rev()) {
        bytes = bytes.min(remaining / pieces);
        remaining -= largest;
    }
    bytes
}
