//! Plans the steps that prepare a guest's resources and release unused ones.

use uuid::Uuid;

use super::{Step, kernel_image};
use crate::{
    metadata::records::{InstanceRecord, NicRecord},
    plan::Instance,
    reconciler::{observed::ObservedState, run::Run},
};

/// Returns a step for each disk whose file is not ready or is too small.
pub(super) fn disk_steps(instance: &Instance, observed: &ObservedState) -> Vec<Step> {
    let ids = instance.record().disks.iter().map(|disk| disk.volume);
    let is_ready = |id: &Uuid| observed.disks.contains_key(id) && !may_need_resize(instance, observed, *id);
    ids.filter(|id| !is_ready(id)).map(Step::Disk).collect()
}

/// Returns the steps that are still needed before the guest can start.
pub(super) fn preparation_steps(instance: &Instance, observed: &ObservedState) -> Vec<Step> {
    let record = instance.record();
    let mut steps = disk_steps(instance, observed);
    steps.extend(kernel_image(instance).filter(|_id| observed.kernel.is_none()).map(Step::Kernel));
    let is_plugged =
        |nic: &NicRecord| observed.nics.get(&nic.port).is_some_and(|plugged| plugged.mac == nic.mac);
    steps.extend(record.nics.iter().filter(|nic| !is_plugged(nic)).map(|nic| Step::Port(nic.port)));
    steps.extend(record.cd_images().find_map(|image| iso_step(Some(image), observed)));
    steps.extend(unplug_steps(record, observed));
    steps.extend(observed.seed.is_none().then_some(Step::Seed));
    steps
}

/// Returns a step for each port that neither the record nor the running guest uses. A port is unplugged
/// before it is released, because it may have another user afterwards.
pub(super) fn unplug_steps(record: &InstanceRecord, observed: &ObservedState) -> impl Iterator<Item = Step> {
    let is_used = move |id: &Uuid| {
        let is_used_by_guest = observed.run.as_ref().is_some_and(|run| run.nics.contains(id));
        is_used_by_guest || record.nics.iter().any(|nic| nic.port == *id)
    };
    let plugged = observed.nics.keys().copied().filter(move |id| !is_used(id));
    let detaching = record.detaching_nics.iter().map(|nic| nic.port);
    let unplugged = detaching.filter(move |id| !is_used(id) && !observed.nics.contains_key(id));
    plugged.map(Step::Unplug).chain(unplugged.map(Step::ReleasePort))
}

/// Returns whether a disk may be smaller than its record specifies. The step that grows it checks the actual
/// size.
pub(super) fn may_need_resize(instance: &Instance, observed: &ObservedState, id: Uuid) -> bool {
    let known_size = observed.sizes.get(&id).copied().unwrap_or_default();
    instance.volumes.get(&id).is_some_and(|volume| volume.size_bytes > known_size)
}

/// Returns the next step that makes a running guest's CD drives match its record.
pub(super) fn cdrom_step(record: &InstanceRecord, observed: &ObservedState, run: &Run) -> Option<Step> {
    let (image, change) = if run.cdrom.is_some_and(|inserted| inserted != record.cdrom) {
        (record.cdrom, Step::ChangeCdrom(record.cdrom))
    } else if run.driver_cdrom.is_some_and(|inserted| inserted != record.driver_cdrom) {
        (record.driver_cdrom, Step::ChangeDriverCdrom(record.driver_cdrom))
    } else {
        return None;
    };
    Some(iso_step(image, observed).unwrap_or(change))
}

/// Returns the step that fetches a CD image, unless it is already fetched.
fn iso_step(image: Option<Uuid>, observed: &ObservedState) -> Option<Step> {
    image.filter(|image| !observed.isos.contains_key(image)).map(Step::Iso)
}
