//! A cloud in memory that does what the model decides, and checks each step against its own count of
//! failures.

use std::{collections::BTreeSet, sync::Arc};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::storage::placement::{
    Census, Cohort, Condition, Contact, Contents, DiskSpace, ErasureCode, Holding, Map, Member, Model, Piece,
    Preference, Promise, Rewrite, SLOTS, Scheme, State, Tally, Topology, Upload,
};

pub(crate) const BLOCK_BYTES: u64 = 4_000;
const ROUNDS_MAX: usize = 300;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    pub(crate) member: Member,
    pub(crate) is_on: bool,
    pub(crate) capacity: u64,
    pub(crate) used_bytes: u64,
}

impl Disk {
    pub(crate) fn space(&self) -> DiskSpace {
        if !self.is_on {
            return DiskSpace::default();
        }
        let free_bytes = self.capacity - self.used_bytes;
        DiskSpace { contact: Contact::Current, used_bytes: self.used_bytes, free_bytes, is_unwritable: false }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Block {
    hash: u64,
    pub(crate) pieces: Vec<Piece>,
}

#[derive(Debug)]
pub(crate) struct Cloud {
    pub(crate) rng: StdRng,
    pub(crate) disks: Vec<Disk>,
    pub(crate) map: Map<usize>,
    pub(crate) scheme: Scheme,
    pub(crate) promise: Promise,
    /// `None`: the promise follows the number of disks and nodes alone, as it does during an upgrade.
    pub(crate) preference: Option<Preference>,
    pub(crate) groups: Vec<Vec<Block>>,
    /// The number of pieces that repair has written.
    pub(crate) moved_pieces: usize,
}

fn piece_bytes(code: ErasureCode) -> u64 {
    BLOCK_BYTES / code.data_shards() as u64
}

impl Cloud {
    pub(crate) fn new(seed: u64, groups: usize, code: ErasureCode) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            disks: Vec::new(),
            map: Map::new(vec![[None; SLOTS]; groups]),
            scheme: Scheme { code, is_recorded: true, converts_all: true },
            promise: Promise::FULL,
            preference: None,
            groups: (0..groups).map(|_| Vec::new()).collect(),
            moved_pieces: 0,
        }
    }

    /// A settled, empty cloud. The layout has the sizes of each node's disks, in blocks.
    pub(crate) fn with_layout(groups: usize, code: ErasureCode, layout: &[&[u64]]) -> Self {
        let mut cloud = Self::new(1, groups, code);
        for (node, sizes) in layout.iter().enumerate() {
            sizes.iter().for_each(|blocks| cloud.add_disk(node, *blocks));
        }
        cloud.settle();
        cloud
    }

    pub(crate) fn add_disk(&mut self, node: usize, blocks: u64) {
        let member = Member {
            node,
            device: self.disks.iter().map(|disk| disk.member.device + 1).max().unwrap_or_default(),
            zone: 0,
            weight: blocks,
            state: State::Active,
            in_maintenance: false,
            is_standby: self.preference.is_some(),
        };
        self.disks.push(Disk { member, is_on: true, capacity: blocks * BLOCK_BYTES, used_bytes: 0 });
    }

    /// A copy that a test can change without effect on this cloud.
    pub(super) fn fork(&self) -> Self {
        Self {
            rng: StdRng::seed_from_u64(self.used_bytes()),
            disks: self.disks.clone(),
            map: self.map.clone(),
            groups: self.groups.clone(),
            ..*self
        }
    }

    /// Takes over a model's promise and standbys. Returns whether they have changed.
    pub(super) fn adopt_promise(&mut self, model: &Model) -> bool {
        let mut has_changed = self.promise != model.topology.promise();
        self.promise = model.topology.promise();
        for (disk, member) in self.disks.iter_mut().zip(model.topology.members()) {
            has_changed |= disk.member != *member;
            disk.member = *member;
        }
        has_changed
    }

    /// A disk's failure domain.
    fn domain(&self, disk: &Disk) -> usize {
        if self.promise.spans_nodes { disk.member.node } else { disk.member.device }
    }

    /// Removes a disk with its data. Later disks move down by one index.
    pub(crate) fn remove_disk(&mut self, removed: usize) {
        self.disks.remove(removed);
        let renumber = |disk: usize| (disk != removed).then(|| disk - usize::from(disk > removed));
        self.map = self.map.rename(renumber);
        for block in self.groups.iter_mut().flatten() {
            let pieces =
                block.pieces.iter().filter_map(|piece| Some(Piece { disk: renumber(piece.disk)?, ..*piece }));
            block.pieces = pieces.collect();
        }
    }

    pub(crate) fn disks_of(&self, node: usize) -> Vec<usize> {
        (0..self.disks.len()).filter(|disk| self.disks[*disk].member.node == node).collect()
    }

    pub(crate) fn switch(&mut self, node: usize, is_on: bool, state: State) {
        for disk in self.disks_of(node) {
            self.disks[disk].is_on = is_on;
            self.disks[disk].member.state = state;
        }
    }

    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.groups.iter().flatten()
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.disks.iter().map(|disk| disk.used_bytes).sum()
    }

    pub(crate) fn used_percent(&self) -> u64 {
        self.used_bytes() * 100 / self.disks.iter().map(|disk| disk.capacity).sum::<u64>()
    }

    fn topology(&self) -> Topology {
        Topology::new(self.disks.iter().map(|disk| disk.member).collect(), self.promise)
    }

    pub(super) fn visible(&self, pieces: &[Piece]) -> Vec<Piece> {
        pieces.iter().copied().filter(|piece| self.disks[piece.disk].is_on).collect()
    }

    pub(crate) fn model(&self) -> Model {
        let contents = |blocks: &Vec<Block>| {
            let mut holdings: Vec<Holding> = Vec::new();
            for block in blocks {
                for piece in self.visible(&block.pieces) {
                    let index =
                        holdings.iter().position(|holding| holding.piece == piece).unwrap_or_else(|| {
                            holdings.push(Holding { piece, is_manifest: false, tally: Tally::default() });
                            holdings.len() - 1
                        });
                    let tally = &mut holdings[index].tally;
                    tally.blocks += 1;
                    tally.bytes += piece_bytes(piece.code);
                    tally.digest = tally.digest.wrapping_add(block.hash);
                }
            }
            Contents(holdings)
        };
        let disks = self.disks.iter().map(Disk::space).collect();
        let groups = self.groups.iter().map(contents).collect();
        Model::new(self.topology(), Arc::new(self.map.clone()), self.scheme, disks, groups)
    }

    pub(crate) fn census(&self, model: &Model) -> Census {
        let cohort = |block: &Block| Cohort {
            pieces: self.visible(&block.pieces),
            is_manifest: false,
            bytes: BLOCK_BYTES,
        };
        let listed = (0..self.groups.len()).filter(|group| model.needs_listing(*group));
        listed.map(|group| (group, self.groups[group].iter().map(cohort).collect())).collect()
    }

    /// Whether a block is readable without these nodes and those that are off.
    pub(crate) fn is_readable(&self, pieces: &[Piece], failed: [usize; 2]) -> bool {
        self.is_readable_without(pieces, |disk| failed.contains(&disk.member.node))
    }

    fn is_readable_without(&self, pieces: &[Piece], has_failed: impl Fn(&Disk) -> bool) -> bool {
        let mut shards = [0_u8; ErasureCode::ALL.len()];
        pieces.iter().any(|piece| {
            let disk = &self.disks[piece.disk];
            if disk.is_on && !has_failed(disk) {
                shards[piece.code as usize] |= 1 << piece.shard;
            }
            shards[piece.code as usize].count_ones() as usize >= piece.code.data_shards()
        })
    }

    /// The fewest failures of domains, up to three, that make a block unreadable.
    pub(crate) fn fatal_failures(&self, pieces: &[Piece]) -> usize {
        self.fatal_failures_of(pieces, |disk| self.domain(disk))
    }

    /// Like [`Self::fatal_failures`], if the disks with the same `unit` fail together.
    pub(super) fn fatal_failures_of(&self, pieces: &[Piece], unit: impl Fn(&Disk) -> usize) -> usize {
        let units: Vec<_> = pieces.iter().map(|piece| unit(&self.disks[piece.disk])).collect();
        let mut fatal = if self.is_readable_without(pieces, |_| false) { 3 } else { 0 };
        for (index, first) in units.iter().enumerate() {
            for second in &units[index..] {
                if !self.is_readable_without(pieces, |disk| [*first, *second].contains(&unit(disk))) {
                    fatal = fatal.min(if first == second { 1 } else { 2 });
                }
            }
        }
        fatal
    }

    /// Uploads blocks to random groups, until one is refused. Returns the number of acknowledged ones.
    pub(crate) fn upload(&mut self, count: usize) -> usize {
        let topology = self.topology();
        (0..count).take_while(|_| self.upload_block(&topology)).count()
    }

    /// Uploads until the raw space is this full, or an upload is refused.
    pub(crate) fn fill_to(&mut self, percent: u64) {
        let topology = self.topology();
        while self.used_percent() < percent && self.upload_block(&topology) {}
    }

    fn upload_block(&mut self, topology: &Topology) -> bool {
        let group = self.rng.random_range(0..self.groups.len());
        let place = |code| {
            let condition = |disk: &Disk| match disk.space().upload_bytes() {
                _ if !disk.is_on => Condition::Off,
                free_bytes if free_bytes < piece_bytes(code) => Condition::Full,
                free_bytes => Condition::Ready { free_bytes },
            };
            let conditions = self.disks.iter().map(condition).collect();
            Upload::new(topology, &self.map, group, code, conditions).next_writes().ok()
        };
        let target = self.scheme.target(topology);
        let Some(pieces) = place(target).or_else(|| place(ErasureCode::Copies)) else {
            for code in [target, ErasureCode::Copies] {
                let has_space = |disk: &&Disk| {
                    let is_active = disk.member.state == State::Active && !disk.member.is_standby;
                    is_active && disk.space().upload_bytes() >= piece_bytes(code)
                };
                let domains: BTreeSet<_> =
                    self.disks.iter().filter(has_space).map(|disk| self.domain(disk)).collect();
                let needed = if code == ErasureCode::Copies { self.promise.domains } else { code.slots() };
                assert!(domains.len() < needed, "an upload was refused although {domains:?} have space");
            }
            return false;
        };
        let all_on = self.disks.iter().all(|disk| disk.is_on);
        let running = topology.count_domains((0..self.disks.len()).filter(|disk| self.disks[*disk].is_on));
        let is_mirror = self.promise.domains <= 2;
        // The last running node takes uploads if it has two disks.
        let promised = match all_on {
            true => topology.promised_tolerance(target),
            false => usize::from(running > 1 && !is_mirror),
        };
        assert!(self.fatal_failures(&pieces) > promised, "an upload lacks redundancy: {pieces:?}");
        let has_two_disks = pieces.iter().any(|piece| piece.disk != pieces[0].disk);
        assert!(all_on || is_mirror || has_two_disks, "an upload is on one disk: {pieces:?}");
        for piece in &pieces {
            self.disks[piece.disk].used_bytes += piece_bytes(piece.code);
        }
        self.groups[group].push(Block { hash: self.rng.random(), pieces });
        true
    }

    pub(crate) fn delete(&mut self, share: f64) {
        for blocks in &mut self.groups {
            for piece in blocks.extract_if(.., |_| self.rng.random_bool(share)).flat_map(|block| block.pieces)
            {
                self.disks[piece.disk].used_bytes -= piece_bytes(piece.code);
            }
        }
    }

    /// Plans once and repairs. Each write and release succeeds with `success_rate`. Returns whether anything
    /// changed.
    pub(crate) fn round(&mut self, success_rate: f64) -> bool {
        let mut model = self.model();
        if let Some(preference) = self.preference
            && self.adopt_promise(&model.next_promise(preference))
        {
            return true;
        }
        let map = model.next_map();
        let mut has_changed = map != self.map;
        for slots in map.groups() {
            let disks: BTreeSet<_> = slots.iter().flatten().map(|slot| slot.disk).collect();
            assert_eq!(disks.len(), slots.iter().flatten().count(), "a disk has two slots: {slots:?}");
        }
        // Sometimes the repair still has the previous map.
        if self.rng.random_bool(success_rate) {
            model.map = Arc::new(map.clone());
        }
        self.map = map;
        for group in 0..self.groups.len() {
            let mut lagging = None;
            if model.is_unsettled(group) {
                let mut blocks = std::mem::take(&mut self.groups[group]);
                let lagging = lagging.insert(Vec::new());
                for block in &mut blocks {
                    has_changed |= self.repair(&mut model, group, &mut block.pieces, success_rate);
                    lagging.extend(model.lagging_disks(group, &self.visible(&block.pieces)));
                }
                self.groups[group] = blocks;
            }
            for disk in model.filled_disks(group, lagging.as_deref()) {
                has_changed |= self.map.finish_backfill(&[(group, disk)]);
            }
        }
        has_changed
    }

    fn repair(
        &mut self,
        model: &mut Model,
        group: usize,
        pieces: &mut Vec<Piece>,
        success_rate: f64,
    ) -> bool {
        let before = pieces.clone();
        let Rewrite { code, writes } = model.rewrite(group, &self.visible(pieces), false);
        for piece in writes {
            if self.rng.random_bool(success_rate) {
                let disk = &mut self.disks[piece.disk];
                disk.used_bytes += piece_bytes(piece.code);
                assert!(disk.is_on && disk.used_bytes <= disk.capacity, "{piece:?} does not fit on {disk:?}");
                model.disks[piece.disk] = disk.space();
                pieces.push(piece);
                self.moved_pieces += 1;
            }
        }
        for release in model.releases(group, &self.visible(pieces), code) {
            if self.rng.random_bool(success_rate) {
                pieces.retain(|piece| *piece != release.piece);
                self.disks[release.piece.disk].used_bytes -= piece_bytes(release.piece.code);
            }
            assert!(
                !release.witnesses.is_empty() && release.witnesses.iter().all(|piece| pieces.contains(piece))
            );
        }
        if *pieces == before {
            return false;
        }
        let after = self.fatal_failures(pieces);
        // The pieces of an unfinished conversion may add more redundancy than the block's code promises.
        let old_code = model.best_code(&self.visible(&before));
        let is_promised =
            [old_code, self.scheme.code].iter().any(|code| after > model.topology.promised_tolerance(*code));
        assert!(
            is_promised || after >= self.fatal_failures(&before),
            "repair made {before:?} into {pieces:?}"
        );
        true
    }

    pub(crate) fn settle(&mut self) {
        assert!((0..ROUNDS_MAX).any(|_| !self.round(1.0)), "the cloud does not converge: {:?}", self.disks);
    }

    /// Asserts that every block has exactly the pieces of the target code, and that no move is left.
    pub(crate) fn assert_converged(&self) {
        let model = self.model();
        let target = model.target();
        for Block { pieces, .. } in self.blocks() {
            let is_exact = pieces.len() == model.topology.width(target)
                && pieces.iter().all(|piece| piece.code.name() == target.name());
            assert!(is_exact, "{pieces:?} on {:?}", self.disks);
            assert!(self.fatal_failures(pieces) > model.topology.promised_tolerance(target), "{pieces:?}");
        }
        assert_eq!((0..self.groups.len()).find(|group| model.is_filling(*group)), None);
    }
}
