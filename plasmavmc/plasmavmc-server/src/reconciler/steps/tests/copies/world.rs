//! An instance with one disk, which has a copy at another machine. The decisions are the real ones; all else is as simple as it can be.

mod worker;

use std::{sync::Arc, time::Instant};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use crate::{
    hypervisor::{GuestExit, GuestSpec, MirrorState},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, Power},
    },
    plan::{
        Instance,
        examples::{self, Cloud},
    },
    reconciler::{journal::History, observed::ObservedState},
};

const DISK: Uuid = Uuid::from_u128(1);
const OTHER: &str = "host-2";

#[derive(Debug)]
pub(super) struct World {
    dice: StdRng,
    now: Instant,
    /// As the store has them, and as the machine knows them.
    record: InstanceRecord,
    counts: bool,
    plan: Arc<Instance>,
    observed: ObservedState,
    /// What a new process will know, and what one at the other machine would.
    written: [History; 2],
    guest: Option<Qemu>,
    /// The last write that the disk has, and the copy. Nothing is sure of one that is being filled.
    disk: u64,
    copy: Option<u64>,
    last: u64,
    /// What the guest was told to be there for good.
    kept: u64,
    is_reached: bool,
    moves: u64,
}

#[derive(Debug)]
struct Qemu {
    order: GuestSpec,
    pair: MirrorState,
    stands: bool,
    ending: Option<GuestExit>,
}

/// The records as the machine follows them.
fn planned(record: &InstanceRecord, counts: bool) -> Arc<Instance> {
    let (mut cloud, mut volume, id) = (Cloud::new(), examples::volume(), Uuid::nil());
    volume.twin = Some(OTHER.to_owned());
    volume.copies.extend(counts.then(|| OTHER.to_owned()));
    cloud.put(Kind::Instance, id, record);
    cloud.put(Kind::Volume, DISK, &volume);
    cloud.instance(id)
}

impl Qemu {
    fn runs(&self) -> bool {
        self.ending.is_none() && !self.stands
    }

    fn has_kept_copies(&self) -> bool {
        self.ending == Some(GuestExit::SwitchedOff) && self.pair != MirrorState::Failed
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut record = examples::instance(&[DISK], &[]);
        (record.recovers, record.is_leased, record.patience_s) = (true, true, 0);
        Self {
            dice: StdRng::seed_from_u64(seed),
            now: Instant::now(),
            counts: false,
            plan: planned(&record, false),
            record,
            observed: ObservedState::default(),
            written: Default::default(),
            guest: None,
            disk: 0,
            copy: None,
            last: 0,
            kept: 0,
            is_reached: true,
            moves: 0,
        }
    }

    /// How often the instance has come to another machine.
    pub(super) fn moves(&self) -> u64 {
        self.moves
    }

    pub(super) fn has_all(&self) -> bool {
        self.disk >= self.kept && (!self.counts || self.copy >= Some(self.kept))
    }

    pub(super) fn happen(&mut self) {
        match self.dice.random_range(0..100) {
            0..35 => self.work(),
            35..55 => self.write(),
            55..62 => self.flush(),
            62..72 => self.fill(),
            72..80 => self.learn(),
            80..83 => self.is_reached = !self.is_reached,
            83..86 => self.is_reached = true,
            86 => self.crash(),
            87..90 => self.rest(),
            // Another process begins.
            90..92 => {
                self.observed = ObservedState {
                    is_unsure: true,
                    past: self.written[0].clone(),
                    ..ObservedState::default()
                };
            }
            92..95 => {
                self.record.power = if self.dice.random_bool(0.3) { Power::Off } else { Power::Running };
                self.record.generation += 1;
            }
            95..97 => {
                self.record.destination = self.record.destination.is_none().then(|| OTHER.to_owned());
                self.record.generation += 1;
            }
            // The machine is lost.
            97 if self.counts => self.swap(false),
            // Something has changed, but what was said last is not known yet.
            _ => self.observed.renew(&self.plan),
        }
    }

    fn write(&mut self) {
        let Some(guest) = self.guest.as_mut().filter(|guest| guest.runs()) else { return };
        self.last += 1;
        match (guest.pair, self.is_reached) {
            (MirrorState::Joined, false) => {
                (guest.pair, guest.stands) = (MirrorState::Failed, true);
                self.disk = if self.dice.random_bool(0.5) { self.last } else { self.disk };
                return;
            }
            (MirrorState::Joined | MirrorState::Filled, true) => self.copy = Some(self.last),
            (MirrorState::Filling(_) | MirrorState::Filled, false) => guest.pair = MirrorState::Failed,
            _ => {}
        }
        (self.disk, self.kept) = (self.last, self.last);
    }

    /// The guest may have read what nobody has told it to be there.
    fn flush(&mut self) {
        let Some(guest) = self.guest.as_mut().filter(|guest| guest.runs()) else { return };
        if guest.pair == MirrorState::Joined && !self.is_reached {
            (guest.pair, guest.stands) = (MirrorState::Failed, true);
        } else {
            self.kept = self.disk;
        }
    }

    fn fill(&mut self) {
        let filling = self.guest.as_mut().filter(|guest| matches!(guest.pair, MirrorState::Filling(_)));
        if let Some(guest) = filling.filter(|guest| guest.ending.is_none() && self.is_reached) {
            (guest.pair, self.copy) = (MirrorState::Filled, Some(self.disk));
        }
    }

    /// The guest is killed while it writes: only one of both may have that.
    fn crash(&mut self) {
        if self.guest.as_ref().is_some_and(|guest| guest.runs() && guest.pair == MirrorState::Joined) {
            self.last += 1;
            if self.dice.random_bool(0.5) {
                self.disk = self.last;
            } else {
                self.copy = Some(self.last);
            }
        }
        self.end(GuestExit::Killed);
    }

    /// The guest switches itself off.
    fn rest(&mut self) {
        self.flush();
        if self.guest.as_ref().is_some_and(Qemu::runs) {
            self.end(GuestExit::SwitchedOff);
        }
    }

    fn end(&mut self, ending: GuestExit) {
        if let Some(guest) = self.guest.as_mut().filter(|guest| guest.ending.is_none()) {
            guest.ending = Some(ending);
        }
    }

    /// The machine hears of what the store has.
    fn learn(&mut self) {
        self.plan = planned(&self.record, self.counts);
        self.observed.renew(&self.plan);
    }

    /// The instance is at the other machine from now on, and what is left is its copy.
    fn swap(&mut self, counts: bool) {
        (self.disk, self.copy) = (self.copy.unwrap(), Some(self.disk));
        (self.guest, self.counts, self.record.destination) = (None, counts, None);
        self.record.epoch += 1;
        self.moves += 1;
        self.written.reverse();
        if self.dice.random_bool(0.5) {
            self.written[1] = History::default();
        }
        self.observed = ObservedState { past: self.written[0].clone(), ..ObservedState::default() };
        self.learn();
    }
}
