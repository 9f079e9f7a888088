//! The problems of one instance. This module does no I/O.

use std::collections::BTreeMap;

use photon_checks::ResourceProblem;
use photon_records::Stored;
use photon_runtime::advice::FixKind;

use super::{ports::Ports, records::name_or_id};
use crate::{
    hosts::{CopyFault, Host, has_lost_file},
    metadata::records::{GuestRecord, GuestState, InstanceRecord, NicRecord, Power, VolumeRecord},
    reconciler::{IO_ERROR, KILLED_AFTER_HANG, RESTARTED},
};

/// How long a crash or a handover is reported.
const CRASH_AGE_MAX_MS: u64 = 3_600_000;

pub(super) fn has_failed(report: Option<&GuestRecord>) -> bool {
    report.is_some_and(|report| report.state == GuestState::Failed)
}

/// Reports an instance that has failed or hangs. `drive_fault` is that of one of its disks.
pub(super) fn failure(
    instance: &Stored<InstanceRecord>,
    report: Option<&GuestRecord>,
    is_node_dead: bool,
    drive_fault: Option<CopyFault>,
    ports: &Ports,
) -> Option<ResourceProblem> {
    let Stored { project, id, record, .. } = instance;
    let name = name_or_id(&record.name, *id);
    let node = &record.machine;
    let should_run = record.power == Power::Running;
    let mut causes = Vec::new();
    let mut fix = None;
    let (state, advice) = match report {
        Some(GuestRecord { state: GuestState::Failed, reason, is_unresponsive: false, .. }) => {
            causes.extend(ports.missing(instance).into_iter().map(missing_port_reference));
            let start = fix.insert(FixKind::StartInstance.fix().with("instance", &name));
            (
                format!("has failed: {reason}"),
                format!("remove the cause or restore the instance, then: {start}"),
            )
        }
        _ if is_node_dead && should_run => {
            causes.push(format!("node/{node}"));
            let advice =
                format!("unless it fails over, an operator must start the node: photon vm show {name}");
            (format!("is on node {node}, which is down"), advice)
        }
        Some(GuestRecord { is_unresponsive: true, reason, .. }) => {
            // The reason may end with a fix of its own.
            let reason = reason.split(';').next().unwrap_or_default();
            let kind = if record.power == Power::Off { FixKind::ForceStop } else { FixKind::ForceRestart };
            (format!("hangs: {reason}"), fix.insert(kind.fix().with("instance", &name)).to_string())
        }
        Some(GuestRecord { reason, .. }) if should_run && reason == IO_ERROR => {
            let is_full = drive_fault.as_ref().is_none_or(|fault| fault.is_readable);
            let remedy = if is_full { "free space on" } else { "repair the drive of" };
            let advice = format!("an operator must {remedy} node {node}; then check: photon vm show {name}");
            let cause = drive_fault.as_ref().map_or(reason, |fault| &fault.reason);
            (format!("is paused: {cause}"), advice)
        }
        _ => return None,
    };
    let message = format!("instance {name} {state}");
    let mut problem = ResourceProblem::new("instance-failed", project, &name, message, advice).with_fix(fix);
    problem.references = ports.references(instance);
    problem.causes = causes;
    Some(problem)
}

/// Reports an instance that runs again after a recent crash.
pub(super) fn crash(
    instance: &Stored<InstanceRecord>,
    report: &GuestRecord,
    now_unix_ms: u64,
) -> Option<ResourceProblem> {
    let cause = report.reason.strip_prefix(RESTARTED)?;
    let name = name_or_id(&instance.record.name, instance.id);
    let message = format!("instance {name} crashed and was restarted{cause}");
    let suspect =
        if cause.contains(KILLED_AFTER_HANG) { "a stalled drive or an overload" } else { "a lack of memory" };
    let fix = format!("look for {suspect} on node {}: photon vm show {name}", instance.record.machine);
    let is_recent = now_unix_ms.abs_diff(report.since_unix_ms) < CRASH_AGE_MAX_MS;
    is_recent.then(|| ResourceProblem::new("instance-crash", &instance.project, &name, message, fix))
}

/// Reports an instance that has recently left a failed drive.
pub(super) fn handover(instance: &Stored<InstanceRecord>, now_unix_ms: u64) -> Option<ResourceProblem> {
    let Stored { project, id, record, .. } = instance;
    let handover = record.handover.as_ref()?;
    let name = name_or_id(&record.name, *id);
    let message = format!("instance {name} switched to its replica, because {}", handover.reason);
    let fix = "an operator must repair that drive; see: photon node pools";
    let is_recent = now_unix_ms.abs_diff(handover.unix_ms) < CRASH_AGE_MAX_MS;
    is_recent.then(|| ResourceProblem::new("instance-crash", project, &name, message, fix))
}

/// Reports a volume whose file, or that of its replica, is gone. An instance has one such problem.
pub(super) fn missing_file(
    volume: &Stored<VolumeRecord>,
    instance: Option<&Stored<InstanceRecord>>,
    hosts: &BTreeMap<String, Host>,
) -> Option<ResourceProblem> {
    let Stored { project, id, record, .. } = volume;
    let lacks_file =
        |node: &&String| hosts.get(*node).is_some_and(|host| has_lost_file(&host.record, *id, record));
    let node = record.machine.iter().chain(&record.copies).find(lacks_file)?;
    let volume_name = name_or_id(&record.name, *id);
    let name = instance
        .map_or_else(|| volume_name.clone(), |instance| name_or_id(&instance.record.name, instance.id));
    let is_replica = record.machine.as_ref() != Some(node);
    let is_open = hosts[node].record.rehearsal.open_volumes.contains(id);
    let mut message = match is_replica {
        true => format!("the replica of volume {volume_name} is missing on node {node}"),
        false => format!("the file of volume {volume_name} is missing on node {node}"),
    };
    let advice = match instance.map(|instance| instance.record.power) {
        Some(_) if is_open => {
            message += &format!(", and only the running instance {name} still has its data");
            format!(
                "do not shut the guest down from inside; this saves the disk, and then restarts it like a power cut: photon vm restart {name}"
            )
        }
        Some(Power::Off) if is_replica => format!("this copies it again: photon vm start {name}"),
        Some(_) if is_replica => format!("this copies it again: photon vm restart {name}"),
        _ => format!(
            "an operator must put {id}.qcow2 back on that node, or restore the volume; see: photon vm volume show {volume_name}"
        ),
    };
    Some(ResourceProblem::new("volume-missing", project, &name, message, advice))
}

/// Reports an instance whose port has been deleted. The message names the first such port.
pub(super) fn broken_reference(instance: &Stored<InstanceRecord>, ports: &Ports) -> Option<ResourceProblem> {
    let missing = ports.missing(instance);
    let NicRecord { port, mac, .. } = missing.first()?;
    let name = name_or_id(&instance.record.name, instance.id);
    let subject = format!("instance {name}");
    let message = format!("port {port} of instance {name} has been deleted, so the instance cannot start");
    let fix = FixKind::DetachInterface.fix().with("instance", &name).with("mac", mac);
    let mut problem =
        ResourceProblem::new("broken-reference", &instance.project, &subject, message, fix.to_string())
            .with_fix(fix);
    for nic in missing {
        problem.references.extend([nic.port.to_string(), missing_port_reference(nic)]);
    }
    Some(problem)
}

/// Differs from the port's ID, which the failed instance has as a reference too.
fn missing_port_reference(nic: &NicRecord) -> String {
    format!("missing-port/{}", nic.port)
}
