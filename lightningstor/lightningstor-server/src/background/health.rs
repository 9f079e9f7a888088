//! Health warnings for missing, failed, full or damaged disks and for degraded redundancy.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lightningstor_extents::DiskId;
use photon_dial::next_tick;
use photon_runtime::{Health, advice::FixKind};
use tokio_util::sync::CancellationToken;

use crate::{
    metadata::records::DiskState,
    storage::{cluster::failed_disk_advice, disks::Disks},
};

const INTERVAL: Duration = Duration::from_secs(1);

/// Returns a disk's warnings, each with a remedy.
pub(crate) fn warnings(disks: &Disks, disk: DiskId) -> Vec<String> {
    let Some(usage) = disks.usage(disk) else { return Vec::new() };
    let full = usage.is_full.then(|| {
        "is full, so new data goes to other disks or is refused; delete objects, or add a disk".to_owned()
    });
    let damaged = usage.damaged_files.iter().map(|file| {
        format!(
            "has a damaged file set aside; if `photon storage doctor --data` finds nothing lost: rm {file}"
        )
    });
    full.into_iter().chain(damaged).collect()
}

/// Keeps this process's warnings in `photon status` up to date. They do not affect readiness.
pub(crate) async fn report(
    disks: Disks,
    address: Arc<str>,
    open_errors: Vec<String>,
    health: Health,
    stop: CancellationToken,
) {
    let condition = health.notice("disks");
    let missing = health.notice("disk-missing");
    let failed = health.notice("disk-failed");
    while !stop.is_cancelled() {
        let view = disks.cluster().view();
        let own = || view.disks.iter().filter(|(_, info)| info.address == address);
        let is_present =
            |disk| disks.local().iter().any(|local| local.id() == disk && !local.disk().has_vanished());
        match own().find(|(disk, info)| !is_present(**disk) && info.record.failure.is_none()) {
            Some((disk, _)) => {
                let fix = FixKind::RemoveDisk.fix().with("disk", disk);
                let advice = format!("mount it and restart, or, if it is permanently lost: {fix}");
                missing.warn_with_fix(format!("disk {disk} is missing"), advice, fix);
            }
            None => missing.ok(),
        }
        match own().find_map(|(disk, info)| Some((*disk, info.record.failure.as_ref()?))) {
            Some((disk, reason)) => {
                let fix = FixKind::RemoveDisk.fix().with("disk", disk);
                failed.warn_with_fix(
                    format!("disk {disk} has failed: {reason}"),
                    failed_disk_advice(disk),
                    fix,
                );
            }
            None if open_errors.is_empty() => failed.ok(),
            None => failed.warn(
                format!("a disk cannot be opened: {}", open_errors.join("; ")),
                "repair or replace it, and restart",
            ),
        }
        match remarks(&disks).join("; ") {
            remarks if remarks.is_empty() => condition.ok(),
            remarks => condition.ok_with(remarks),
        }
        stop.run_until_cancelled(next_tick(INTERVAL)).await;
    }
}

fn remarks(disks: &Disks) -> Vec<String> {
    let view = disks.cluster().view();
    let mut remarks = Vec::new();
    let slots = || view.map.groups().iter().flatten().flatten();
    for local in disks.local() {
        let disk = local.id();
        remarks.extend(warnings(disks, disk).into_iter().map(|warning| format!("disk {disk} {warning}")));
        if slots().any(|slot| slot.disk == disk && slot.is_filling && slot.former.is_none()) {
            remarks.push(format!("degraded: disk {disk} is still being filled"));
        }
    }
    let absent = view.disks.iter().filter(|(disk, info)| {
        (info.record.state == DiskState::Away || disks.is_unresponsive(**disk))
            && slots().any(|slot| slot.disk == **disk)
    });
    let absent: BTreeSet<_> = absent.map(|(_, info)| &info.address).collect();
    remarks.extend(absent.into_iter().map(|address| format!("degraded: disks at {address} are unavailable")));
    remarks
}
