//! The observed state of an instance on this node, and each step's effect on it. This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{
    journal::History,
    replication::ReplicationState,
    run::{Crash, Run},
    steps::Step,
};
use crate::{
    editor::CopiedSnapshot,
    hypervisor::{Boot, Disk, Guest, GuestExit, GuestSpec, MirrorState, Nic},
    metadata::records::InstanceRecord,
    plan::Instance,
};

/// A guest that ran this long started successfully, so a later crash resets the count of consecutive crashes.
const STABLE_UPTIME: Duration = Duration::from_secs(600);
/// An exit within this time after a power button press is attributed to the press. A later one is the guest's
/// own.
const POWER_BUTTON_WINDOW: Duration = Duration::from_secs(120);

/// The actual state of an instance on this node.
#[derive(Debug, Default)]
pub(super) struct ObservedState {
    /// Whether it is still unknown if a guest is running. No guest is started until that is resolved.
    pub(super) is_guest_unknown: bool,
    /// Whether this node may run leased guests.
    pub(super) holds_lease: bool,
    /// Whether instances with an earlier start order have yet to start.
    pub(super) awaits_turn: bool,
    /// The last committed value of the record's `is_leased`, which the cached record may not show yet.
    pub(super) leased: Option<bool>,
    pub(super) replication: ReplicationState,
    pub(super) run: Option<Run>,
    /// The disks whose files are ready.
    pub(super) disks: BTreeMap<Uuid, Disk>,
    /// The size that each disk was prepared or grown to. The size of other disks is unknown.
    pub(super) sizes: BTreeMap<Uuid, u64>,
    /// The interfaces whose ports are plugged in.
    pub(super) nics: BTreeMap<Uuid, Nic>,
    /// The prepared kernel, for direct kernel boot.
    pub(super) kernel: Option<Boot>,
    pub(super) seed: Option<Vec<u8>>,
    pub(super) snapshots: BTreeMap<Uuid, SnapshotProgress>,
    /// The replicas that have taken each snapshot whose outcome is not recorded yet.
    pub(super) snapshot_copies: BTreeMap<Uuid, Vec<CopiedSnapshot>>,
    /// Completed cleanup, rebuild and move steps, which must not be repeated.
    pub(super) completed_steps: BTreeSet<Step>,
    pub(super) crash: Option<Crash>,
    /// The sequence number of the restore request whose snapshot was found on all disks.
    pub(super) checked_restore: Option<u64>,
    /// The generation whose requested change was rejected, and the reason.
    pub(super) rejection: Option<(u64, String)>,
    pub(super) history: History,
    /// The files of the fetched ISO images.
    pub(super) isos: BTreeMap<Uuid, PathBuf>,
}

/// Local progress on a snapshot that is being created or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SnapshotProgress {
    /// The snapshot was attempted, with this outcome.
    Taken(Result<(), String>),
    /// The outcome is recorded in the store.
    Recorded,
    DeletedFromDisks,
    RecordDeleted,
}

/// The output of a completed step.
#[derive(Debug)]
pub(super) enum StepOutput {
    /// The step has no output.
    Done,
    Disk(Disk),
    Kernel(Boot),
    Iso(Uuid, PathBuf),
    /// The step had no effect because the requested change was rolled back.
    RolledBack,
    Nic(Nic),
    Seed(Vec<u8>),
    /// Whether the instance is now leased.
    Lease(bool),
    /// The result of a replication step: whether the disk's replica is in sync, its node, and all mirror
    /// states.
    Replica {
        id: Uuid,
        status: (bool, Option<String>),
        mirrors: BTreeMap<Uuid, MirrorState>,
    },
    /// The outcome of a snapshot, with the replicas that have it, or of the check before a restore.
    Snapshot(Result<Vec<CopiedSnapshot>, String>),
    /// The disks were restored, and the replicas that are in sync are identical to them.
    RestoredWithReplicas,
    /// A started or adopted guest for the worker to manage. It may already have exited.
    Guest(Guest),
}

impl ObservedState {
    /// Returns whether the instance is leased, including a commit that `record` does not show yet.
    pub(super) fn is_leased(&self, record: &InstanceRecord) -> bool {
        self.leased.unwrap_or(record.is_leased)
    }

    /// Whether the start order delays the guest. It does not apply to a start that a user has requested.
    pub(super) fn is_start_delayed(&self, record: &InstanceRecord) -> bool {
        self.awaits_turn && self.history.generation == record.generation
    }

    /// Returns the image and file for a CD drive, once the image has been fetched.
    pub(super) fn medium(&self, image: Option<Uuid>) -> Option<(Uuid, PathBuf)> {
        let image = image?;
        Some((image, self.isos.get(&image)?.clone()))
    }

    /// Builds the spec for starting the guest. Resources that are not ready are omitted.
    pub(super) fn guest_spec(&self, instance: &Instance) -> GuestSpec {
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
            // Before the guest writes, its replicas must be attached or recorded as out of sync.
            begins_paused: record.destination.is_some()
                || record.disks.iter().any(|disk| self.replication.is_in_sync(instance, disk.volume)),
            boot: self.kernel.clone().unwrap_or(Boot::Disk),
            disks: disks.cloned().collect(),
            nics: nics.cloned().collect(),
            seed: self.seed.clone(),
            hardware: record.hardware.clone(),
            cdrom: self.medium(record.cdrom),
            driver_cdrom: self.medium(record.driver_cdrom),
            migration: None,
            has_vhost: false,
            has_balloon: false,
        }
    }

    /// Returns whether this node has applied a later epoch or generation than `record`, which must then be
    /// stale or have been replaced.
    pub(super) fn is_ahead_of(&self, record: &InstanceRecord) -> bool {
        let has_newer_epoch = self.run.as_ref().is_some_and(|run| run.epoch > record.epoch);
        has_newer_epoch || self.history.generation > record.generation
    }

    /// Accepts an older `record` as authoritative, as after the store was restored from a backup.
    pub(super) fn rewind_to(&mut self, record: &InstanceRecord) {
        let History { generation, restores, rests_at, .. } = &mut self.history;
        *generation = record.generation.min(*generation);
        *restores = record.restore.map_or(0, |restore| restore.count).min(*restores);
        *rests_at = None;
        self.checked_restore = None;
        self.rejection = None;
        if let Some(run) = &mut self.run {
            run.epoch = record.epoch;
            run.restarts = record.restarts;
        }
    }

    /// Records that a guest is now running.
    pub(super) fn on_guest_start(&mut self, run: Run) {
        self.run = Some(run);
        self.seed = None;
        self.is_guest_unknown = false;
    }

    /// Records that the guest exited on its own. `generation` and `restarts` come from the current desired
    /// state.
    pub(super) fn on_guest_exit(
        &mut self,
        exit: GuestExit,
        (generation, restarts): (u64, u64),
        now: Instant,
    ) {
        let Some(run) = self.run.take() else { return };
        let elapsed = |since: Instant| now.saturating_duration_since(since);
        let was_requested = run.stop.is_some_and(|stop| elapsed(stop.last_pressed_at) < POWER_BUTTON_WINDOW);
        if was_requested || run.restarts != restarts {
            return;
        }
        let reason = match exit {
            GuestExit::SwitchedOff => {
                self.history.rests_at = Some(generation);
                return;
            }
            // The guest is restarted once the lease is valid again.
            GuestExit::Expired => return,
            GuestExit::Killed => "it was killed".to_owned(),
            GuestExit::Failed(reason) => reason,
        };
        let was_stable = elapsed(run.started_at) >= STABLE_UPTIME;
        let previous = self.crash.take().filter(|crash| crash.generation == generation && !was_stable);
        let count = previous.map_or(1, |crash| crash.count.saturating_add(1));
        self.crash = Some(Crash { generation, count, at: now, reason });
    }

    /// Discards prepared state that a change of the desired state may have invalidated.
    pub(super) fn on_desired_change(&mut self, instance: &Instance) {
        let record = instance.record();
        let is_attached = |id: &Uuid| record.disks.iter().any(|disk| disk.volume == *id);
        self.disks.retain(|id, _| is_attached(id));
        self.sizes.retain(|id, _| is_attached(id));
        self.snapshots.retain(|id, _| instance.snapshots.contains_key(id));
        self.snapshot_copies.retain(|id, _| instance.snapshots.contains_key(id));
        self.seed = None;
        self.leased = None;
        self.isos.retain(|id, _| record.cd_images().any(|image| image == *id));
        // The instance may have stayed on this node after all.
        self.completed_steps.remove(&Step::Arrive);
        self.completed_steps
            .retain(|step| record.rebuild.is_some() || !matches!(step, Step::FetchForRebuild(_)));
        self.replication.on_records_changed();
    }

    /// Discards all prepared resources after a failed start. They may be unusable, or a guest may already be
    /// running.
    pub(super) fn invalidate(&mut self) {
        self.is_guest_unknown = true;
        self.disks.clear();
        self.nics.clear();
        self.kernel = None;
        self.seed = None;
        self.isos.clear();
    }

    /// Applies the effects of a completed step.
    pub(super) fn apply_step(
        &mut self,
        step: Step,
        output: StepOutput,
        instance: Option<&Instance>,
        now: Instant,
    ) {
        if let Step::Restore(_) = step {
            self.history.is_clean = matches!(output, StepOutput::RestoredWithReplicas);
        }
        match output {
            StepOutput::Disk(disk) => drop(self.disks.insert(disk.id, disk)),
            StepOutput::Kernel(boot) => self.kernel = Some(boot),
            StepOutput::Iso(image, path) => drop(self.isos.insert(image, path)),
            StepOutput::RolledBack => return,
            StepOutput::Nic(nic) => drop(self.nics.insert(nic.port, nic)),
            StepOutput::Seed(seed) => self.seed = Some(seed),
            StepOutput::Replica { id, status, mirrors } => {
                self.replication.update_replica(id, status, mirrors)
            }
            StepOutput::Lease(is_leased) => {
                self.leased = Some(is_leased);
                if let Some(run) = &mut self.run {
                    run.is_leased &= is_leased;
                }
            }
            StepOutput::Snapshot(Err(reason)) if matches!(step, Step::CheckRestore(_)) => {
                if let Some(record) = instance.map(Instance::record) {
                    self.history.restores = record.restore.map_or(0, |restore| restore.count);
                    self.rejection = Some((record.generation, reason));
                }
            }
            StepOutput::Snapshot(outcome) => {
                if let Step::TakeSnapshot(id) = step {
                    self.snapshot_copies.insert(id, outcome.clone().unwrap_or_default());
                    self.snapshots.insert(id, SnapshotProgress::Taken(outcome.map(drop)));
                }
            }
            StepOutput::Done | StepOutput::RestoredWithReplicas | StepOutput::Guest(_) => {}
        }
        if let Some(run) = &mut self.run {
            run.apply_step(step, instance, now);
        }
        self.record_step(step, instance);
    }

    /// Applies the effects of a step that do not depend on its output.
    fn record_step(&mut self, step: Step, instance: Option<&Instance>) {
        match step {
            Step::Find => self.is_guest_unknown = false,
            Step::SwitchOff => self.run = None,
            Step::Disk(id) | Step::GrowDisk(id) => {
                if let Some(volume) = instance.and_then(|instance| instance.volumes.get(&id)) {
                    self.sizes.insert(id, volume.size_bytes);
                }
            }
            Step::RemoveDisk(id) => {
                self.disks.remove(&id);
                self.sizes.remove(&id);
                self.replication.mirrors.remove(&id);
            }
            Step::Unplug(id) => drop(self.nics.remove(&id)),
            Step::EndSnapshot(id) => drop(self.snapshots.insert(id, SnapshotProgress::Recorded)),
            Step::DropSnapshot(id) => drop(self.snapshots.insert(id, SnapshotProgress::DeletedFromDisks)),
            Step::ForgetSnapshot(id) => drop(self.snapshots.insert(id, SnapshotProgress::RecordDeleted)),
            Step::CheckRestore(_) => {
                self.checked_restore = instance.and_then(|instance| Some(instance.record().restore?.count))
            }
            Step::Restore(_) => {
                let restore = instance.and_then(|instance| instance.record().restore);
                self.history.restores = restore.map_or(self.history.restores, |restore| restore.count);
                // The disks now have their sizes from the time of the snapshot.
                self.disks.clear();
                self.sizes.clear();
            }
            Step::Rebuild(_) => {
                // The new guest may not be the one that has crashed, powered itself off or booted a kernel.
                self.crash = None;
                self.history.rests_at = None;
                self.kernel = None;
            }
            Step::Arrive
            | Step::FetchForRebuild(_)
            | Step::DeletePorts
            | Step::LeaveDisk(_)
            | Step::ForgetGuest
            | Step::ForgetInstance => {
                self.completed_steps.insert(step);
            }
            _ => {}
        }
    }
}
