//! Plans an instance's next steps from its desired and observed state. Pure.
//!
//! Steps that are said together do not depend on each other, and are done at the same time. What concerns the disks as they are now comes
//! first; whoever is to go off goes before anything else of it changes.

mod moves;
mod ready;
mod snapshots;

use std::time::{Duration, Instant};

use uuid::Uuid;

use self::{
    ready::{disks, has_grown, preparations, unplugs},
    snapshots::{restore, snapshots},
};
use super::{observed::ObservedState, run::Run};
use crate::{
    metadata::records::{Format, InstanceRecord, Power},
    plan::Instance,
};

/// Between two times that a guest is asked to switch itself off. It may not have listened yet.
const PRESS_EVERY: Duration = Duration::from_secs(1);
/// Between two looks at whether the machine has its lease.
const LEASE_EVERY: Duration = Duration::from_millis(500);
/// A guest that has crashed so often, each time soon after its start, is not started again.
pub(super) const CRASHES_MAX: u32 = 5;

/// Something that can be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Find out whether a guest runs.
    Find,
    /// Get the file of a volume ready, and what that is made of.
    Disk(Uuid),
    /// Get the kernel ready that it boots.
    Kernel(Uuid),
    /// Plug a port in.
    Port(Uuid),
    /// Write down what the guest is told.
    Seed,
    /// Say whether the guest ends with the machine's lease, as its owner wants.
    SettleLease,
    Start,
    PressPowerButton,
    SwitchOff,
    Pause,
    Resume,
    AddDisk(Uuid),
    RemoveDisk(Uuid),
    GrowDisk(Uuid),
    /// Have the copy of a disk get what the guest writes. It is as the disk is.
    JoinCopy(Uuid),
    /// Give it up, as it does not get what the guest writes.
    PartCopy(Uuid),
    /// Begin to fill a new one.
    FillCopy(Uuid),
    /// Have one count that is filled.
    CountCopy(Uuid),
    AddNic(Uuid),
    RemoveNic(Uuid),
    /// Take a port out that the instance does not have any more.
    Unplug(Uuid),
    TakeSnapshot(Uuid),
    /// Say how that went.
    EndSnapshot(Uuid),
    /// Take a snapshot out of the disks.
    DropSnapshot(Uuid),
    ForgetSnapshot(Uuid),
    /// Find out whether all disks have the snapshot that they are to go back to. If not, the order is dropped.
    CheckRestore(Uuid),
    /// Take the disks back to a snapshot.
    Restore(Uuid),
    /// Fetch the image for its CD drive.
    Iso(Uuid),
    ChangeCdrom(Option<Uuid>),
    /// Say that no guest has a volume any more that is being detached.
    ReleaseVolume(Uuid),
    /// Copy the snapshots of a disk to the destination, for the order of this generation.
    SendSnapshots(Uuid, u64),
    /// Copy the guest's memory to the destination, and try to commit that it is there.
    Migrate,
    /// Find out for good whether that was committed.
    SettleMigration,
    /// Let a guest run whose memory has arrived.
    Activate,
    /// Say that it is at its destination.
    Arrive,
    DeletePorts,
    /// Have nobody use a volume any more, and delete what the instance has left in it, unless that ends with the instance.
    LeaveDisk(Uuid),
    /// Forget its folder and its user.
    ForgetGuest,
    /// Take its records away.
    ForgetInstance,
}

/// What comes next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Next {
    /// All of this, at the same time.
    Do(Vec<Step>),
    /// Nothing for so long, unless something happens.
    Wait(Duration),
    /// Everything is as it is wanted, or as good as it gets.
    Settled,
    /// Nothing is left of it here.
    Over,
}

impl Step {
    /// Whether it can be broken off at any time, and begun again later. It may take minutes.
    pub(super) fn is_preparation(self) -> bool {
        matches!(
            self,
            Self::Disk(_)
                | Self::Kernel(_)
                | Self::Port(_)
                | Self::Unplug(_)
                | Self::Seed
                | Self::Iso(_)
                | Self::SendSnapshots(..)
        )
    }
}

/// What is to be done for an instance; `None`: it is not, or not any more, one of this machine.
pub(super) fn next(instance: Option<&Instance>, observed: &ObservedState, now: Instant) -> Next {
    if observed.is_unsure {
        return one(Step::Find);
    }
    let Some(instance) = instance else { return leave(observed) };
    let record = instance.record();
    let is_checked = record.restore.is_some_and(|restore| observed.checked_restore == Some(restore.count));
    let is_ending = record.is_going || observed.run.as_ref().is_some_and(|run| run.epoch != record.epoch);
    if let Some(snapshot) = restore(instance, observed).filter(|_| !is_checked && !is_ending) {
        return one(Step::CheckRestore(snapshot));
    }
    let is_released =
        |id: &&Uuid| !is_ending && observed.run.as_ref().is_none_or(|run| !run.disks.contains(id));
    if let Some(volume) = record.detaching.iter().find(is_released) {
        return one(Step::ReleaseVolume(*volume));
    }
    match &observed.run {
        Some(run) if record.is_going || run.epoch != record.epoch => one(Step::SwitchOff),
        None if record.is_going => delete(instance, observed),
        Some(run) if run.is_departing => one(Step::SettleMigration),
        Some(run) if run.awaited_migration.is_some() => moves::activate(record, observed, run),
        Some(run) if record.destination.is_some() => moves::depart(instance, observed, run, now),
        None if record.destination.is_some() => moves::arrive(instance, observed),
        Some(run) => change(instance, observed, run, now),
        None => begin(instance, observed, now),
    }
}

/// The image that an instance boots without a disk.
pub(super) fn kernel(instance: &Instance) -> Option<Uuid> {
    let record = instance.record();
    let image = record.image?;
    // Of an image that is gone, the disks say whether it was one.
    let is_kernel =
        instance.images.get(&image).map_or(record.disks.is_empty(), |known| known.format == Format::Kernel);
    is_kernel.then_some(image)
}

/// Whether the guest has switched itself off, and nobody has said since that it is to run.
pub(super) fn is_at_rest(record: &InstanceRecord, observed: &ObservedState) -> bool {
    observed.past.rests_at == Some(record.generation)
}

/// Whether it does not help to start the guest again.
pub(super) fn is_hopeless(record: &InstanceRecord, observed: &ObservedState) -> bool {
    let crash = observed.crash.as_ref().filter(|crash| crash.generation == record.generation);
    crash.is_some_and(|crash| crash.count >= CRASHES_MAX)
}

fn one(step: Step) -> Next {
    Next::Do(vec![step])
}

fn all(steps: Vec<Step>) -> Option<Next> {
    (!steps.is_empty()).then_some(Next::Do(steps))
}

/// The instance is elsewhere, or nowhere.
fn leave(observed: &ObservedState) -> Next {
    if observed.run.is_some() {
        one(Step::SwitchOff)
    } else if observed.done.contains(&Step::ForgetGuest) {
        Next::Over
    } else {
        one(Step::ForgetGuest)
    }
}

/// The instance is being deleted, and is off.
fn delete(instance: &Instance, observed: &ObservedState) -> Next {
    let disks = instance.record().disks.iter().map(|disk| Step::LeaveDisk(disk.volume));
    let steps = disks.chain([Step::DeletePorts, Step::ForgetGuest]);
    let last = match observed.done.contains(&Step::ForgetInstance) {
        true => Next::Over,
        false => one(Step::ForgetInstance),
    };
    all(steps.filter(|step| !observed.done.contains(step)).collect()).unwrap_or(last)
}

/// The guest runs.
fn change(instance: &Instance, observed: &ObservedState, run: &Run, now: Instant) -> Next {
    let record = instance.record();
    if let Some(steps) = all(observed.copies.urgent(instance, run)) {
        return steps;
    }
    if let Some(steps) = all(snapshots(instance, observed)) {
        return steps;
    }
    let is_restarted = run.restarts != record.restarts;
    if record.power == Power::Off || is_restarted || restore(instance, observed).is_some() {
        return stop(instance, observed, run, now);
    }
    if run.is_leased && !record.recovers {
        return one(Step::SettleLease);
    }
    match (record.power, run.is_paused) {
        (Power::Running, true) => one(Step::Resume),
        (Power::Paused, false) => one(Step::Pause),
        _ => all(changes(instance, observed, run)).unwrap_or(Next::Settled),
    }
}

/// The guest is to end: it is asked again and again, and then not asked any more.
fn stop(instance: &Instance, observed: &ObservedState, run: &Run, now: Instant) -> Next {
    let record = instance.record();
    // Nothing stays of what it would still write to disks that are taken back.
    if record.patience_s == 0 || run.stands || restore(instance, observed).is_some() {
        return one(Step::SwitchOff);
    }
    let Some(stop) = run.stop.filter(|stop| stop.generation == record.generation) else {
        return one(Step::PressPowerButton);
    };
    let left = stop.left(record, now);
    let pressed = now.saturating_duration_since(stop.pressed);
    if left.is_zero() {
        one(Step::SwitchOff)
    } else if pressed >= PRESS_EVERY {
        one(Step::PressPowerButton)
    } else {
        Next::Wait(left.min(PRESS_EVERY.saturating_sub(pressed)))
    }
}

/// What a guest that runs has, and is not to have, and the other way round.
fn changes(instance: &Instance, observed: &ObservedState, run: &Run) -> Vec<Step> {
    let record = instance.record();
    let mut steps = Vec::new();
    for id in record.disks.iter().map(|disk| disk.volume) {
        match (run.disks.contains(&id), observed.disks.contains_key(&id)) {
            (true, _) if has_grown(instance, observed, id) => steps.push(Step::GrowDisk(id)),
            (true, _) => {}
            (false, true) => steps.push(Step::AddDisk(id)),
            (false, false) => steps.push(Step::Disk(id)),
        }
    }
    for id in record.nics.iter().map(|nic| nic.port) {
        match (run.nics.contains(&id), observed.nics.contains_key(&id)) {
            (true, _) => {}
            (false, true) => steps.push(Step::AddNic(id)),
            (false, false) => steps.push(Step::Port(id)),
        }
    }
    let is_wanted = |id: &&Uuid| record.disks.iter().any(|disk| disk.volume == **id);
    steps.extend(run.disks.iter().filter(|id| !is_wanted(id)).map(|id| Step::RemoveDisk(*id)));
    let is_wanted = |id: &&Uuid| record.nics.iter().any(|nic| nic.port == **id);
    steps.extend(run.nics.iter().filter(|id| !is_wanted(id)).map(|id| Step::RemoveNic(*id)));
    steps.extend(unplugs(record, observed));
    if run.cdrom.is_some_and(|inserted| inserted != record.cdrom) {
        steps.push(ready::iso(record, observed).unwrap_or(Step::ChangeCdrom(record.cdrom)));
    }
    // Whatever takes long does not keep the guest from anything else.
    let (preparing, quick): (Vec<Step>, Vec<Step>) =
        steps.into_iter().partition(|step| step.is_preparation());
    if quick.is_empty() { preparing } else { quick }
}

/// No guest runs.
fn begin(instance: &Instance, observed: &ObservedState, now: Instant) -> Next {
    let record = instance.record();
    if observed.is_leased(record) != record.recovers {
        return one(Step::SettleLease);
    }
    let (snapshots, restore) = (snapshots(instance, observed), restore(instance, observed));
    if !snapshots.is_empty() || restore.is_some() {
        let restores = restore.map(Step::Restore).into_iter().collect();
        let steps = if snapshots.is_empty() { restores } else { snapshots };
        return all(disks(instance, observed)).unwrap_or(Next::Do(steps));
    }
    if record.power == Power::Off || is_at_rest(record, observed) || is_hopeless(record, observed) {
        // A backup may be deleted before the instance is started.
        let is_restored = instance.volumes.values().any(|volume| volume.backup.is_some());
        return all(unplugs(record, observed)
            .chain(disks(instance, observed).into_iter().filter(|_| is_restored))
            .collect())
        .unwrap_or(Next::Settled);
    }
    if let Some(steps) = all(preparations(instance, observed)) {
        return steps;
    }
    let pause = observed.crash.as_ref().map_or(Duration::ZERO, |crash| crash.left(record.generation, now));
    if !pause.is_zero() {
        Next::Wait(pause)
    } else if record.recovers && !observed.holds_lease {
        Next::Wait(LEASE_EVERY)
    } else {
        one(Step::Start)
    }
}

#[cfg(test)]
mod tests;
