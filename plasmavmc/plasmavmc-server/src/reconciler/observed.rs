//! The observed state of an instance on this node, and each step's effect on it. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{
    copies::Copies,
    journal::History,
    run::{Crash, Run},
    steps::Step,
};
use crate::{
    hypervisor::{Boot, Disk, Guest, GuestExit, GuestSpec, MirrorState, Nic},
    metadata::records::InstanceRecord,
    plan::Instance,
};

/// A guest that has run for so long was started well. What ends it then is another matter.
const SOUND_AFTER: Duration = Duration::from_secs(600);
/// A guest that switches itself off later than this does so by itself, whoever has asked it before.
const HEARD_WITHIN: Duration = Duration::from_secs(120);

/// What there is.
#[derive(Debug, Default)]
pub(super) struct ObservedState {
    /// Nobody could say yet whether a guest runs. Until then, none is started.
    pub(super) is_unsure: bool,
    /// The machine may run what is leased.
    pub(super) holds_lease: bool,
    /// Whether the instance is leased, as was said last.
    pub(super) leased: Option<bool>,
    pub(super) copies: Copies,
    pub(super) run: Option<Run>,
    /// Those whose files are ready.
    pub(super) disks: BTreeMap<Uuid, Disk>,
    /// How large they were made. Of others, nobody knows it.
    pub(super) sizes: BTreeMap<Uuid, u64>,
    /// Those that are plugged in.
    pub(super) nics: BTreeMap<Uuid, Nic>,
    /// What it boots without a disk.
    pub(super) kernel: Option<Boot>,
    pub(super) seed: Option<Vec<u8>>,
    pub(super) snapshots: BTreeMap<Uuid, Mark>,
    /// What was done to leave nothing behind.
    pub(super) done: BTreeSet<Step>,
    pub(super) crash: Option<Crash>,
    /// The count of the restore whose snapshot all disks are known to have.
    pub(super) checked_restore: Option<u64>,
    /// The generation whose order was dropped, and why.
    pub(super) refusal: Option<(u64, String)>,
    pub(super) past: History,
    /// The ISO image that was fetched last, and its file.
    pub(super) iso: Option<(Uuid, PathBuf)>,
}

/// How far a snapshot is that the records have as wanted or going.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Mark {
    /// It was taken, or could not be.
    Taken(Result<(), String>),
    /// That is said.
    Told,
    Dropped,
    Forgotten,
}

/// What a step has made.
#[derive(Debug)]
pub(super) enum Made {
    /// Nothing but what its name says.
    Done,
    Disk(Disk),
    Kernel(Boot),
    Iso(Uuid, PathBuf),
    /// Nothing, as the order was taken back.
    RolledBack,
    Nic(Nic),
    Seed(Vec<u8>),
    /// It is leased from now on, or not.
    Lease(bool),
    /// Whether the copy of a disk counts, at which machine it is, and how all are doing.
    Copy {
        id: Uuid,
        is_at: (bool, Option<String>),
        pairs: BTreeMap<Uuid, MirrorState>,
    },
    Snapshot(Result<(), String>),
    /// It runs, or has run a moment ago. Whoever looks after it takes it.
    Guest(Guest),
}

impl ObservedState {
    /// Whether the instance is leased: its record says so, or will in a moment.
    pub(super) fn is_leased(&self, record: &InstanceRecord) -> bool {
        self.leased.unwrap_or(record.is_leased)
    }

    /// What belongs into the CD drive, once that is here.
    pub(super) fn cdrom(&self, record: &InstanceRecord) -> Option<(Uuid, PathBuf)> {
        self.iso.clone().filter(|(image, _)| record.cdrom == Some(*image))
    }

    /// By what a guest is started. What is not ready is not in it.
    pub(super) fn order(&self, instance: &Instance) -> GuestSpec {
        let record = instance.record();
        let disks = record.disks.iter().filter_map(|disk| self.disks.get(&disk.volume));
        let nics = record.nics.iter().filter_map(|nic| self.nics.get(&nic.port));
        GuestSpec {
            id: instance.id,
            epoch: record.epoch,
            generation: record.generation,
            restarts: record.restarts,
            name: record.name.clone(),
            cpus: record.cpus,
            memory_mib: record.memory_mib,
            is_leased: self.is_leased(record),
            // The copies have to get what it writes, or everybody to know that they do not.
            begins_paused: record.destination.is_some()
                || record.disks.iter().any(|disk| self.copies.counts(instance, disk.volume)),
            boot: self.kernel.clone().unwrap_or(Boot::Disk),
            disks: disks.cloned().collect(),
            nics: nics.cloned().collect(),
            seed: self.seed.clone(),
            hardware: record.hardware.clone(),
            cdrom: self.cdrom(record),
            migration: None,
            has_vhost: false,
        }
    }

    /// Whether more was done than these records know: they are old, or others than there were.
    pub(super) fn is_ahead_of(&self, record: &InstanceRecord) -> bool {
        let runs_later = self.run.as_ref().is_some_and(|run| run.epoch > record.epoch);
        runs_later || self.past.generation > record.generation
    }

    /// These records are right all the same: somebody has taken them from a backup.
    pub(super) fn go_back_to(&mut self, record: &InstanceRecord) {
        let History { generation, restores, rests_at, .. } = &mut self.past;
        *generation = record.generation.min(*generation);
        *restores = record.restore.map_or(0, |restore| restore.count).min(*restores);
        *rests_at = None;
        (self.checked_restore, self.refusal) = (None, None);
        if let Some(run) = &mut self.run {
            (run.epoch, run.restarts) = (record.epoch, record.restarts);
        }
    }

    /// A guest runs now.
    pub(super) fn begin(&mut self, run: Run) {
        (self.run, self.seed, self.is_unsure) = (Some(run), None, false);
    }

    /// The guest has ended by itself, while something was wanted: its generation, and how often it was to be restarted.
    pub(super) fn end(&mut self, ending: GuestExit, (generation, restarts): (u64, u64), now: Instant) {
        let Some(run) = self.run.take() else { return };
        let passed = |since: Instant| now.saturating_duration_since(since);
        let was_asked = run.stop.is_some_and(|stop| passed(stop.pressed) < HEARD_WITHIN);
        if was_asked || run.restarts != restarts {
            return;
        }
        let why = match ending {
            GuestExit::SwitchedOff => {
                self.past.rests_at = Some(generation);
                return;
            }
            // It is started again when that may be.
            GuestExit::Expired => return,
            GuestExit::Killed => "it was killed".to_owned(),
            GuestExit::Failed(why) => why,
        };
        let is_new = passed(run.since) >= SOUND_AFTER;
        let before = self.crash.take().filter(|crash| crash.generation == generation && !is_new);
        let count = before.map_or(1, |crash| crash.count.saturating_add(1));
        self.crash = Some(Crash { generation, count, at: now, why });
    }

    /// Something else is wanted. What has become of it since may have changed what is ready.
    pub(super) fn renew(&mut self, instance: &Instance) {
        let record = instance.record();
        let is_wanted = |id: &Uuid| record.disks.iter().any(|disk| disk.volume == *id);
        self.disks.retain(|id, _| is_wanted(id));
        self.sizes.retain(|id, _| is_wanted(id));
        self.snapshots.retain(|id, _| instance.snapshots.contains_key(id));
        (self.seed, self.leased) = (None, None);
        self.iso = self.cdrom(record);
        // It may have stayed after all.
        self.done.remove(&Step::Arrive);
        self.copies.renew();
    }

    /// Nothing that was ready may be so any more: a guest could not be started with it, or runs already.
    pub(super) fn doubt(&mut self) {
        self.is_unsure = true;
        self.disks.clear();
        self.nics.clear();
        (self.kernel, self.seed, self.iso) = (None, None, None);
    }

    /// A step was done.
    pub(super) fn after(&mut self, step: Step, made: Made, instance: Option<&Instance>, now: Instant) {
        match made {
            Made::Disk(disk) => drop(self.disks.insert(disk.id, disk)),
            Made::Kernel(boot) => self.kernel = Some(boot),
            Made::Iso(image, path) => self.iso = Some((image, path)),
            Made::RolledBack => return,
            Made::Nic(nic) => drop(self.nics.insert(nic.port, nic)),
            Made::Seed(seed) => self.seed = Some(seed),
            Made::Copy { id, is_at, pairs } => self.copies.take(id, is_at, pairs),
            Made::Lease(is_leased) => {
                self.leased = Some(is_leased);
                if let Some(run) = &mut self.run {
                    run.is_leased &= is_leased;
                }
            }
            Made::Snapshot(Err(why)) if matches!(step, Step::CheckRestore(_)) => {
                if let Some(record) = instance.map(Instance::record) {
                    self.past.restores = record.restore.map_or(0, |restore| restore.count);
                    self.refusal = Some((record.generation, why));
                }
            }
            Made::Snapshot(outcome) => {
                if let Step::TakeSnapshot(id) = step {
                    self.snapshots.insert(id, Mark::Taken(outcome));
                }
            }
            Made::Done | Made::Guest(_) => {}
        }
        if let Some(run) = &mut self.run {
            run.after(step, instance, now);
        }
        self.note(step, instance);
    }

    /// What is to be remembered of a step.
    fn note(&mut self, step: Step, instance: Option<&Instance>) {
        match step {
            Step::Find => self.is_unsure = false,
            Step::SwitchOff => self.run = None,
            Step::Disk(id) | Step::GrowDisk(id) => {
                if let Some(volume) = instance.and_then(|instance| instance.volumes.get(&id)) {
                    self.sizes.insert(id, volume.size_bytes);
                }
            }
            Step::RemoveDisk(id) => {
                self.disks.remove(&id);
                self.sizes.remove(&id);
                self.copies.pairs.remove(&id);
            }
            Step::Unplug(id) => drop(self.nics.remove(&id)),
            Step::EndSnapshot(id) => drop(self.snapshots.insert(id, Mark::Told)),
            Step::DropSnapshot(id) => drop(self.snapshots.insert(id, Mark::Dropped)),
            Step::ForgetSnapshot(id) => drop(self.snapshots.insert(id, Mark::Forgotten)),
            Step::CheckRestore(_) => {
                self.checked_restore = instance.and_then(|instance| Some(instance.record().restore?.count))
            }
            Step::Restore(_) => {
                let restore = instance.and_then(|instance| instance.record().restore);
                self.past.restores = restore.map_or(self.past.restores, |restore| restore.count);
                // They are as large as they were then, and their copies are not as they are.
                self.past.is_clean = false;
                self.disks.clear();
                self.sizes.clear();
            }
            Step::Arrive
            | Step::SendSnapshots(..)
            | Step::DeletePorts
            | Step::LeaveDisk(_)
            | Step::ForgetGuest
            | Step::ForgetInstance => {
                self.done.insert(step);
            }
            _ => {}
        }
    }
}
