//! Health warnings for missing, failed, unused, full or damaged disks and for degraded redundancy.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use lightningstor_extents::DiskId;
use photon_dial::next_tick;
use photon_runtime::{Health, advice::FixKind};
use tokio_util::sync::CancellationToken;

use crate::{
    metadata::records::DiskState,
    storage::{
        cluster::{RESTART, View, failed_disk_advice},
        disks::Disks,
        folders::{Folders, Objection},
    },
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
    folders: Folders,
    health: Health,
    stop: CancellationToken,
) {
    let condition = health.notice("disks");
    let missing = health.notice("disk-missing");
    let failed = health.notice("disk-failed");
    let unused = health.notice("disk-unused");
    while !stop.is_cancelled() {
        let view = disks.cluster().view();
        let own = || view.disks.iter().filter(|(_, info)| info.address == address);
        let is_present =
            |disk| disks.local().iter().any(|local| local.id() == disk && !local.disk().has_vanished());
        match own().find(|(disk, info)| !is_present(**disk) && info.record.failure.is_none()) {
            Some((disk, _)) => {
                let fix = FixKind::RemoveDisk.fix().with("disk", disk);
                let advice = format!("mount it and {RESTART}, or, if it is permanently lost: {fix}");
                missing.warn_with_fix(format!("{} is missing", view.name(*disk)), advice, fix);
            }
            None => missing.ok(),
        }
        match own().find_map(|(disk, info)| Some((*disk, info.record.failure.as_ref()?))) {
            Some((disk, reason)) => {
                let fix = FixKind::RemoveDisk.fix().with("disk", disk);
                failed.warn_with_fix(
                    format!("{} has failed: {reason}", view.name(disk)),
                    failed_disk_advice(disk),
                    fix,
                );
            }
            None if folders.errors.is_empty() => failed.ok(),
            None => failed.warn(
                format!("a disk cannot be opened: {}", folders.errors.join("; ")),
                format!("repair or replace it, and {RESTART}"),
            ),
        }
        match unused_folder(&view, &address, &folders) {
            Some((problem, fix)) => unused.warn(problem, fix),
            None => unused.ok(),
        }
        match remarks(&disks).join("; ") {
            remarks if remarks.is_empty() => condition.ok(),
            remarks => condition.ok_with(remarks),
        }
        stop.run_until_cancelled(next_tick(INTERVAL)).await;
    }
}

/// Returns the problem and the fix if a configured directory is not a disk of the cluster.
fn unused_folder(view: &View, address: &str, folders: &Folders) -> Option<(String, String)> {
    // The directory of a missing disk is part of that problem.
    let is_of_known_disk = |path: &Path| {
        view.disks
            .iter()
            .any(|(disk, info)| *info.address == *address && Path::new(view.folder(*disk)) == path)
    };
    let outside = || folders.opened.iter().filter(|folder| !view.disks.contains_key(&folder.disk.id()));
    let unjoined = outside().filter(|folder| !view.ids.is_empty() && !view.is_removed(folder.disk.id()));
    let unjoined = unjoined.filter_map(|folder| Some((&folder.path, folder.objection_to_join()?)));
    let refusals: Vec<_> =
        (folders.refused.iter().map(|(path, objection)| (path, objection)).chain(unjoined))
            .filter(|(path, objection)| **objection != Objection::Disabled && !is_of_known_disk(path))
            .map(|(path, objection)| format!("{} is not used as a disk, because {objection}", path.display()))
            .collect();
    if !refusals.is_empty() {
        let fix = "mount its drive or correct disks.folders, and restart; to use it as it is, set disks.accept = \"folders\"";
        return Some((refusals.join("; "), fix.to_owned()));
    }
    let mut removed = outside().map(|folder| &folder.disk).filter(|disk| view.is_removed(disk.id()));
    let disk = removed.find(|disk| !disk.disk().blocks(None, 1).is_empty())?;
    let id = disk.id();
    let problem = format!("{} was removed, but still has data", view.name(id));
    let dir = disk.disk().folder().display();
    Some((
        problem,
        format!("to use it again: `photon storage disk add {id}`; otherwise delete {dir}, and restart"),
    ))
}

fn remarks(disks: &Disks) -> Vec<String> {
    let view = disks.cluster().view();
    let mut remarks = Vec::new();
    let slots = || view.map.groups().iter().flatten().flatten();
    for local in disks.local() {
        let disk = local.id();
        remarks.extend(
            warnings(disks, disk).into_iter().map(|warning| format!("{} {warning}", view.name(disk))),
        );
        if slots().any(|slot| slot.disk == disk && slot.is_filling && slot.former.is_none()) {
            remarks.push(format!("degraded: {} is still being filled", view.name(disk)));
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
