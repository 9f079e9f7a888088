//! The rules for the nodes' clocks, disks, certificates and backups.

use indicatif::HumanBytes;
use photon_join_proto::cloud::Problem;
use photon_runtime::advice::FixKind;

use super::{Evidence, PROBES, RECORDS, skipped};
use crate::{
    STANDALONE_NODE,
    problems::{
        findings::Findings,
        prober::NodeFacts,
        problem,
        processes::{Health, ProcessRow},
        warning, with_fixes,
    },
};

pub(super) const DAY_S: u64 = 24 * 3_600;
pub(super) const DISK_FIX: &str = "enlarge the disk, or delete objects, volumes or images";
const CHECKS: &str = "clocks, disks, certificates and backups";
/// At five minutes of clock skew, nodes reject each other.
const SKEW_WARNING_MS: i64 = 1_000;
const SKEW_ERROR_MS: i64 = 60_000;
const FREE_ERROR_BYTES: u64 = 1 << 30;
/// Node certificates are renewed ten days before they expire.
const CERTIFICATE_WARNING_DAYS: u64 = 7;
const BACKUP_WARNING_DAYS: u64 = 2;

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    if evidence.nodes.is_empty() {
        findings.add(PROBES, [skipped(CHECKS, "cloud", "the context knows no nodes of `photon up`")]);
    }
    for (name, facts) in evidence.nodes {
        let Err(reason) = facts else { continue };
        findings.mark_unknown(&source(name));
        findings.mark_unknown(&clock_source(name));
        let is_listed = evidence.processes.iter().any(|row| {
            row.service() == "photon-join" && node_of(row) == name && row.health == Health::NoAnswer
        });
        findings.add(&source(name), (!is_listed).then(|| skipped(CHECKS, name, reason)));
    }
    let mut by_clock: Vec<_> = evidence.nodes.values().flatten().collect();
    by_clock.sort_by_key(|node| node.clock_offset_ms);
    let Some(median) = by_clock.get(by_clock.len() / 2) else { return findings.mark_unknown(RECORDS) };
    for node in &by_clock {
        if by_clock.len() == 1 && evidence.nodes.len() > 1 {
            // There is no other clock to compare with.
            findings.mark_unknown(&clock_source(&node.name));
        }
        findings.add(&clock_source(&node.name), check_clock(node, median));
        let problems = [check_disk(node), check_certificate(node)];
        findings.add(&source(&node.name), problems.into_iter().flatten());
    }
    findings.add(RECORDS, check_backup(evidence, median.inspection.unix_ms));
}

/// Whether the disk of a process's node is full.
pub(super) fn is_full(evidence: &Evidence<'_>, row: &ProcessRow) -> bool {
    let facts = evidence.nodes.get(node_of(row));
    matches!(facts, Some(Ok(node)) if node.inspection.disk_free_bytes < FREE_ERROR_BYTES)
}

pub(super) fn node_of(row: &ProcessRow) -> &str {
    row.node.as_deref().unwrap_or(STANDALONE_NODE)
}

fn source(node: &str) -> String {
    format!("node/{node}")
}

fn clock_source(node: &str) -> String {
    format!("clock/{node}")
}

fn check_clock(node: &NodeFacts, median: &NodeFacts) -> Option<Problem> {
    let skew_ms = (node.clock_offset_ms[0] - median.clock_offset_ms[1])
        .max(median.clock_offset_ms[0] - node.clock_offset_ms[1]);
    let message = format!("its clock is {} s off that of {}", skew_ms / 1_000, median.name);
    let fix = "on both: timedatectl set-ntp true";
    (skew_ms > SKEW_WARNING_MS).then(|| problem(skew_ms > SKEW_ERROR_MS, "clock", &node.name, &message, fix))
}

fn check_disk(NodeFacts { name, inspection, .. }: &NodeFacts) -> Option<Problem> {
    let is_full = inspection.disk_free_bytes < FREE_ERROR_BYTES;
    let message = format!(
        "{} of {} are free for the data directory",
        HumanBytes(inspection.disk_free_bytes),
        HumanBytes(inspection.disk_bytes)
    );
    (is_full || inspection.disk_free_bytes < inspection.disk_bytes / 10)
        .then(|| problem(is_full, "disk", name, &message, DISK_FIX))
}

fn check_certificate(NodeFacts { name, inspection, .. }: &NodeFacts) -> Option<Problem> {
    let left_s = inspection.certificate_expires_unix_s.checked_sub(inspection.unix_ms / 1_000);
    let days = left_s.map(|left_s| left_s / DAY_S);
    let expiry = days.map_or_else(|| "has expired".to_owned(), |days| format!("expires in {days} days"));
    let message = format!("{} {expiry}", inspection.certificate);
    let fix = "see why it is not renewed (photon logs photon-join), or issue it again (photon pki issue)";
    (days < Some(CERTIFICATE_WARNING_DAYS))
        .then(|| problem(days.is_none(), "certificate", name, &message, fix))
}

fn check_backup(evidence: &Evidence<'_>, now_ms: u64) -> Option<Problem> {
    // A schedule has its own checks, which know its interval.
    if matches!(evidence.records, Some(Ok(records)) if records.has_backup_schedule) {
        return None;
    }
    let last_ms = evidence.last_backup_ms()?;
    let message = match now_ms.abs_diff(last_ms) / 1_000 / DAY_S {
        _ if last_ms == 0 => "no reachable node has taken a backup that would outlive the cloud".to_owned(),
        ..BACKUP_WARNING_DAYS => return None,
        _ if last_ms > now_ms => "the last backup is dated in the future, so its age is unknown".to_owned(),
        days => format!("the last backup is {days} days old"),
    };
    let message = match &evidence.resources.backup_hazard {
        Some(hazard) => hazard.clone(),
        None => message,
    };
    let target = FixKind::AddBackupTarget.fix();
    let schedule = FixKind::AddBackupSchedule.fix();
    let advice = format!("on a voter, with a drive or S3 service outside the cloud: {target}; {schedule}");
    Some(with_fixes(warning("backup", "cloud", message, &advice), [target, schedule]))
}
