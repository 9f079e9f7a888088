//! Plans the steps that prepare a guest's resources and release unused ones.

use uuid::Uuid;

use super::{Step, kernel};
use crate::{metadata::records::InstanceRecord, plan::Instance, reconciler::observed::ObservedState};

/// Disks whose files are not ready, or too small.
pub(super) fn disks(instance: &Instance, observed: &ObservedState) -> Vec<Step> {
    let ids = instance.record().disks.iter().map(|disk| disk.volume);
    let is_ready = |id: &Uuid| observed.disks.contains_key(id) && !has_grown(instance, observed, *id);
    ids.filter(|id| !is_ready(id)).map(Step::Disk).collect()
}

/// What is missing for a start.
pub(super) fn preparations(instance: &Instance, observed: &ObservedState) -> Vec<Step> {
    let record = instance.record();
    let mut steps = disks(instance, observed);
    steps.extend(kernel(instance).filter(|_id| observed.kernel.is_none()).map(Step::Kernel));
    let ports = record.nics.iter().map(|nic| nic.port).filter(|id| !observed.nics.contains_key(id));
    steps.extend(ports.map(Step::Port));
    steps.extend(iso(record, observed));
    steps.extend(unplugs(record, observed));
    steps.extend(observed.seed.is_none().then_some(Step::Seed));
    steps
}

/// Ports that the instance does not have any more, and no guest either.
pub(super) fn unplugs(record: &InstanceRecord, observed: &ObservedState) -> impl Iterator<Item = Step> {
    let is_used = move |id: &Uuid| {
        let runs = observed.run.as_ref().is_some_and(|run| run.nics.contains(id));
        runs || record.nics.iter().any(|nic| nic.port == *id)
    };
    observed.nics.keys().filter(move |id| !is_used(id)).map(|id| Step::Unplug(*id))
}

/// Whether a disk may be too small. Whoever makes it larger looks first.
pub(super) fn has_grown(instance: &Instance, observed: &ObservedState, id: Uuid) -> bool {
    let known = observed.sizes.get(&id).copied().unwrap_or_default();
    instance.volumes.get(&id).is_some_and(|volume| volume.size_bytes > known)
}

/// Fetches the image for the CD drive, unless it is here.
pub(super) fn iso(record: &InstanceRecord, observed: &ObservedState) -> Option<Step> {
    record.cdrom.filter(|_| observed.cdrom(record).is_none()).map(Step::Iso)
}
