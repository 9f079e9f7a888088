//! Diagnostic rules and their suggested fixes. This module does no I/O.

use indicatif::HumanBytes;
use photon_join::cloud::Inspection;
use prismnet_proto::v1::ProbeOverlayResponse;
use serde::Serialize;

use crate::{
    output::Row,
    status::{ProcessRow, Quorum, warnings},
};

const DAY_S: u64 = 24 * 3_600;
/// At five minutes of clock skew, nodes reject each other.
const SKEW_WARNING_MS: i64 = 1_000;
const SKEW_ERROR_MS: i64 = 60_000;
const FREE_ERROR_BYTES: u64 = 1 << 30;
/// Node certificates are renewed ten days before they expire.
const CERTIFICATE_WARNING_DAYS: u64 = 7;
const BACKUP_WARNING_DAYS: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Error,
    Warning,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) level: Level,
    check: String,
    subject: String,
    found: String,
    fix: String,
}

impl Row for Finding {
    const COLUMNS: &'static [&'static str] = &["LEVEL", "CHECK", "WHERE", "FOUND", "FIX"];

    fn cells(&self) -> Vec<String> {
        vec![
            format!("{:?}", self.level).to_lowercase(),
            self.check.clone(),
            self.subject.clone(),
            self.found.clone(),
            self.fix.clone(),
        ]
    }
}

/// A node's inspection report and measured clock offset.
#[derive(Debug)]
pub(super) struct NodeFacts {
    pub(super) name: String,
    /// Lower and upper bound on how far the node's clock is ahead of the local one.
    pub(super) clock_offset_ms: [i64; 2],
    pub(super) inspection: Inspection,
}

fn finding(is_error: bool, check: &str, subject: &str, found: String, fix: &str) -> Finding {
    Finding {
        level: if is_error { Level::Error } else { Level::Warning },
        check: check.to_owned(),
        subject: subject.to_owned(),
        found,
        fix: fix.to_owned(),
    }
}

pub(super) fn skipped(checks: &str, subject: &str, reason: &str) -> Finding {
    finding(
        false,
        "skipped",
        subject,
        format!("{checks}: {reason}"),
        "run this as an admin, once the node runs this version",
    )
}

pub(super) fn check_quorum(quorum: Quorum) -> Option<Finding> {
    let fix = match quorum.failure_tolerance() {
        None => "start the other voters; if they are lost for good: photon node recover",
        Some(_) if quorum.ready < quorum.voters => {
            "start the missing voter, or replace it: photon node remove NAME"
        }
        Some(0) => "add voters: photon token create --join --voter",
        Some(_) => return None,
    };
    Some(finding(quorum.ready < quorum.voters, "quorum", "cloud", quorum.to_string(), fix))
}

pub(super) fn check_process(row: &ProcessRow) -> Option<Finding> {
    let (check, fix) = match row.why.split(':').next() {
        // A ready node without peers reports a gossip note, which is not a problem.
        Some("" | "gossip") if row.is_ready() => return None,
        Some("damage") => ("disk", "check its disk, then delete those files".to_owned()),
        Some("disks") => ("disk", "photon storage disk list; photon storage doctor".to_owned()),
        _ => ("process", format!("start its node if that is down; there: photon logs {}", row.service())),
    };
    Some(finding(!row.is_ready(), check, &row.name(), row.why.clone(), &fix))
}

/// The warnings that the processes report themselves.
pub(super) fn reported_warnings(rows: &[ProcessRow]) -> impl Iterator<Item = Finding> {
    warnings::distinct(rows).into_iter().map(|(warning, subject)| {
        finding(false, &warning.check, &subject, warning.problem.clone(), &warning.fix)
    })
}

pub(super) fn check_feature_levels(rows: &[ProcessRow]) -> Option<Finding> {
    let newest = rows.iter().filter_map(|row| row.feature_level).max()?;
    let outdated = rows.iter().find(|row| row.feature_level.is_some_and(|level| level < newest))?;
    let found =
        format!("it is below feature level {newest}, so it lacks the newer features and restrictions");
    Some(finding(
        false,
        "version",
        &outdated.name(),
        found,
        "upgrade each node with a lower LEVEL in: photon status",
    ))
}

pub(super) fn check_nodes(facts: &[NodeFacts]) -> Vec<Finding> {
    let mut by_clock: Vec<_> = facts.iter().collect();
    by_clock.sort_by_key(|node| node.clock_offset_ms);
    let Some(median) = by_clock.get(facts.len() / 2) else { return Vec::new() };
    let node_findings =
        facts.iter().flat_map(|node| [check_clock(node, median), check_disk(node), check_certificate(node)]);
    node_findings.chain([check_backup(facts, median.inspection.unix_ms)]).flatten().collect()
}

fn check_clock(node: &NodeFacts, median: &NodeFacts) -> Option<Finding> {
    let skew_ms = (node.clock_offset_ms[0] - median.clock_offset_ms[1])
        .max(median.clock_offset_ms[0] - node.clock_offset_ms[1]);
    let found = format!("its clock is {} s off that of {}", skew_ms / 1_000, median.name);
    (skew_ms > SKEW_WARNING_MS).then(|| {
        finding(skew_ms > SKEW_ERROR_MS, "clock", &node.name, found, "on both: timedatectl set-ntp true")
    })
}

fn check_disk(NodeFacts { name, inspection, .. }: &NodeFacts) -> Option<Finding> {
    let is_full = inspection.disk_free_bytes < FREE_ERROR_BYTES;
    let message = format!(
        "{} of {} are free for the data directory",
        HumanBytes(inspection.disk_free_bytes),
        HumanBytes(inspection.disk_bytes)
    );
    (is_full || inspection.disk_free_bytes < inspection.disk_bytes / 10).then(|| {
        finding(is_full, "disk", name, message, "enlarge the disk, or delete objects, volumes or images")
    })
}

fn check_certificate(NodeFacts { name, inspection, .. }: &NodeFacts) -> Option<Finding> {
    let days = inspection
        .certificate_expires_unix_s
        .checked_sub(inspection.unix_ms / 1_000)
        .map(|left_s| left_s / DAY_S);
    let expiry = days.map_or_else(|| "has expired".to_owned(), |days| format!("expires in {days} days"));
    let fix = "see why it is not renewed (photon logs photon-join), or issue it again (photon pki issue)";
    (days < Some(CERTIFICATE_WARNING_DAYS)).then(|| {
        finding(days.is_none(), "certificate", name, format!("{} {expiry}", inspection.certificate), fix)
    })
}

fn check_backup(facts: &[NodeFacts], now_ms: u64) -> Option<Finding> {
    let last_ms = facts.iter().map(|node| node.inspection.backup_unix_ms).max()?;
    let found = match now_ms.saturating_sub(last_ms) / 1_000 / DAY_S {
        _ if last_ms == 0 => "no reachable node has taken a backup".to_owned(),
        ..BACKUP_WARNING_DAYS => return None,
        days => format!("the last backup is {days} days old"),
    };
    Some(finding(
        false,
        "backup",
        "cloud",
        found,
        "on a voter: photon backup schedule DIR --every 1d --keep 7",
    ))
}

pub(super) fn check_overlay(responses: &[ProbeOverlayResponse]) -> impl Iterator<Item = Finding> {
    let nodes = || responses.iter().filter(|response| !response.node.is_empty());
    nodes().filter_map(move |receiver| {
        if !receiver.is_listening {
            return Some(finding(
                false,
                "skipped",
                &receiver.node,
                "the overlay: it has no tunnel yet".to_owned(),
                "run this again once a guest runs there",
            ));
        }
        let silent: Vec<_> = nodes()
            .filter(|sender| sender.node != receiver.node && !receiver.heard.contains(&sender.node))
            .map(|sender| sender.node.as_str())
            .collect();
        let fix =
            "let UDP port 4789 (node.vxlan_port) through; compare the addresses in: photon net node list; \
             with encryption: photon net encryption show";
        (!silent.is_empty()).then(|| {
            finding(true, "overlay", &receiver.node, format!("it gets no VXLAN from {}", silent.join(", ")), fix)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    /// Applies `change` to the first of three healthy nodes (the one that takes backups) and returns the
    /// findings.
    fn findings_after(change: impl Fn(&mut NodeFacts)) -> String {
        let inspection = Inspection {
            unix_ms: NOW_S * 1_000,
            disk_bytes: 100 << 30,
            disk_free_bytes: 50 << 30,
            certificate_expires_unix_s: NOW_S + 10 * DAY_S,
            ..Inspection::default()
        };
        // The CLI host's clock is an hour behind.
        let mut facts = ["a", "b", "c"].map(|name| NodeFacts {
            name: name.to_owned(),
            clock_offset_ms: [3_600_000, 3_600_020],
            inspection: inspection.clone(),
        });
        facts[0].inspection.backup_unix_ms = (NOW_S - DAY_S) * 1_000;
        change(&mut facts[0]);
        check_nodes(&facts).iter().map(|finding| finding.cells()[..3].join(" ")).collect()
    }

    #[test]
    fn faults_are_attributed_to_the_right_node() {
        assert_eq!(findings_after(|_| ()), "");
        assert_eq!(
            findings_after(|node| node.clock_offset_ms[0] -= 9_000),
            "",
            "a slow response must not count as skew"
        );
        assert_eq!(findings_after(|node| node.clock_offset_ms = [3_605_000; 2]), "warning clock a");
        assert_eq!(findings_after(|node| node.clock_offset_ms = [0; 2]), "error clock a");
        assert_eq!(findings_after(|node| node.inspection.disk_free_bytes = 5 << 30), "warning disk a");
        assert_eq!(findings_after(|node| node.inspection.disk_free_bytes = 0), "error disk a");
        assert_eq!(
            findings_after(|node| node.inspection.certificate_expires_unix_s = NOW_S + DAY_S),
            "warning certificate a"
        );
        assert_eq!(
            findings_after(|node| node.inspection.certificate_expires_unix_s = NOW_S - 1),
            "error certificate a"
        );
        assert_eq!(
            findings_after(|node| node.inspection.backup_unix_ms -= 2_000 * DAY_S),
            "warning backup cloud"
        );
    }
}
