//! Diagnostic rules and their remedies. Pure.

use indicatif::HumanBytes;
use photon_join::cloud::Inspection;
use prismnet_proto::v1::ProbeOverlayResponse;
use serde::Serialize;

use crate::{
    output::Row,
    status::{ProcessRow, Quorum, warnings},
};

const DAY_S: u64 = 24 * 3_600;
/// At five minutes, nodes refuse each other.
const SKEW_WARNING_MS: i64 = 1_000;
const SKEW_ERROR_MS: i64 = 60_000;
const FREE_ERROR_BYTES: u64 = 1 << 30;
/// Certificates of nodes are renewed with ten days left.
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

/// What a node has said of itself.
#[derive(Debug)]
pub(super) struct NodeFacts {
    pub(super) name: String,
    /// How far its clock is ahead of this computer's: at least, and at most.
    pub(super) ahead_ms: [i64; 2],
    pub(super) found: Inspection,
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

pub(super) fn skipped(what: &str, subject: &str, why: &str) -> Finding {
    finding(
        false,
        "skipped",
        subject,
        format!("{what}: {why}"),
        "ask as an admin, when the node runs this version",
    )
}

pub(super) fn quorum(quorum: Quorum) -> Option<Finding> {
    let fix = match quorum.spare() {
        None => "start the other voters; if they are lost for good: photon node recover",
        Some(_) if quorum.ready < quorum.voters => {
            "start the missing voter, or replace it: photon node remove NAME"
        }
        Some(0) => "add voters: photon token create --join --voter",
        Some(_) => return None,
    };
    Some(finding(quorum.ready < quorum.voters, "quorum", "cloud", quorum.to_string(), fix))
}

pub(super) fn process(row: &ProcessRow) -> Option<Finding> {
    let (check, fix) = match row.why.split(':').next() {
        // A node that is alone says so.
        Some("" | "gossip") if row.is_ready() => return None,
        Some("damage") => ("disk", "check its disk, then delete those files".to_owned()),
        Some("disks") => ("disk", "photon storage disk list; photon storage doctor".to_owned()),
        _ => ("process", format!("start its node if that is down; there: photon logs {}", row.service())),
    };
    Some(finding(!row.is_ready(), check, &row.name(), row.why.clone(), &fix))
}

/// The warnings that the processes report themselves.
pub(super) fn reported(rows: &[ProcessRow]) -> impl Iterator<Item = Finding> {
    warnings::distinct(rows).into_iter().map(|(warning, subject)| {
        finding(false, &warning.check, &subject, warning.problem.clone(), &warning.fix)
    })
}

pub(super) fn feature_levels(rows: &[ProcessRow]) -> Option<Finding> {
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

pub(super) fn nodes(all: &[NodeFacts]) -> Vec<Finding> {
    let mut by_clock: Vec<_> = all.iter().collect();
    by_clock.sort_by_key(|node| node.ahead_ms);
    let Some(median) = by_clock.get(all.len() / 2) else { return Vec::new() };
    let of_nodes = all.iter().flat_map(|node| [clock(node, median), disk(node), certificate(node)]);
    of_nodes.chain([backup(all, median.found.unix_ms)]).flatten().collect()
}

fn clock(node: &NodeFacts, median: &NodeFacts) -> Option<Finding> {
    let skew_ms = (node.ahead_ms[0] - median.ahead_ms[1]).max(median.ahead_ms[0] - node.ahead_ms[1]);
    let found = format!("its clock is {} s off that of {}", skew_ms / 1_000, median.name);
    (skew_ms > SKEW_WARNING_MS).then(|| {
        finding(skew_ms > SKEW_ERROR_MS, "clock", &node.name, found, "on both: timedatectl set-ntp true")
    })
}

fn disk(NodeFacts { name, found, .. }: &NodeFacts) -> Option<Finding> {
    let is_full = found.disk_free_bytes < FREE_ERROR_BYTES;
    let words = format!(
        "{} of {} are free for the data folder",
        HumanBytes(found.disk_free_bytes),
        HumanBytes(found.disk_bytes)
    );
    (is_full || found.disk_free_bytes < found.disk_bytes / 10).then(|| {
        finding(is_full, "disk", name, words, "enlarge the disk, or delete objects, volumes or images")
    })
}

fn certificate(NodeFacts { name, found, .. }: &NodeFacts) -> Option<Finding> {
    let days =
        found.certificate_expires_unix_s.checked_sub(found.unix_ms / 1_000).map(|left_s| left_s / DAY_S);
    let end = days.map_or_else(|| "has expired".to_owned(), |days| format!("expires in {days} days"));
    let fix = "see why it is not renewed (photon logs photon-join), or issue it again (photon pki issue)";
    (days < Some(CERTIFICATE_WARNING_DAYS))
        .then(|| finding(days.is_none(), "certificate", name, format!("{} {end}", found.certificate), fix))
}

fn backup(all: &[NodeFacts], now_ms: u64) -> Option<Finding> {
    let last_ms = all.iter().map(|node| node.found.backup_unix_ms).max()?;
    let found = match now_ms.saturating_sub(last_ms) / 1_000 / DAY_S {
        _ if last_ms == 0 => "no node that answers has taken a backup".to_owned(),
        ..BACKUP_WARNING_DAYS => return None,
        days => format!("the last backup is {days} days old"),
    };
    Some(finding(
        false,
        "backup",
        "cloud",
        found,
        "at a voter: photon backup schedule FOLDER --every 1d --keep 7",
    ))
}

pub(super) fn overlay(all: &[ProbeOverlayResponse]) -> impl Iterator<Item = Finding> {
    let nodes = || all.iter().filter(|answer| !answer.node.is_empty());
    nodes().filter_map(move |to| {
        if !to.is_listening {
            return Some(finding(
                false,
                "skipped",
                &to.node,
                "the overlay: it has no tunnel yet".to_owned(),
                "ask again once a guest runs there",
            ));
        }
        let silent: Vec<_> = nodes()
            .filter(|from| from.node != to.node && !to.heard.contains(&from.node))
            .map(|from| from.node.as_str())
            .collect();
        let fix =
            "let UDP port 4789 (node.vxlan_port) through; compare the addresses in: photon net machine list; \
             with encryption: photon net encryption show";
        (!silent.is_empty()).then(|| {
            finding(true, "overlay", &to.node, format!("it gets no VXLAN from {}", silent.join(", ")), fix)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    /// The findings of three healthy nodes, after a change to the first, which takes the backups.
    fn after(change: impl Fn(&mut NodeFacts)) -> String {
        let found = Inspection {
            unix_ms: NOW_S * 1_000,
            disk_bytes: 100 << 30,
            disk_free_bytes: 50 << 30,
            certificate_expires_unix_s: NOW_S + 10 * DAY_S,
            ..Inspection::default()
        };
        // The clock of the computer that asks is an hour behind.
        let mut all = ["a", "b", "c"].map(|name| NodeFacts {
            name: name.to_owned(),
            ahead_ms: [3_600_000, 3_600_020],
            found: found.clone(),
        });
        all[0].found.backup_unix_ms = (NOW_S - DAY_S) * 1_000;
        change(&mut all[0]);
        nodes(&all).iter().map(|finding| finding.cells()[..3].join(" ")).collect()
    }

    #[test]
    fn each_fault_is_found_at_its_node() {
        assert_eq!(after(|_| ()), "");
        assert_eq!(after(|node| node.ahead_ms[0] -= 9_000), "", "a slow answer is no skew");
        assert_eq!(after(|node| node.ahead_ms = [3_605_000; 2]), "warning clock a");
        assert_eq!(after(|node| node.ahead_ms = [0; 2]), "error clock a");
        assert_eq!(after(|node| node.found.disk_free_bytes = 5 << 30), "warning disk a");
        assert_eq!(after(|node| node.found.disk_free_bytes = 0), "error disk a");
        assert_eq!(
            after(|node| node.found.certificate_expires_unix_s = NOW_S + DAY_S),
            "warning certificate a"
        );
        assert_eq!(after(|node| node.found.certificate_expires_unix_s = NOW_S - 1), "error certificate a");
        assert_eq!(after(|node| node.found.backup_unix_ms -= 2_000 * DAY_S), "warning backup cloud");
    }
}
