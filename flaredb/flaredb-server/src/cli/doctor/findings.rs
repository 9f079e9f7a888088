//! Derives findings from a cluster's state, each with a remedy. Pure: no clock, no I/O.

use std::collections::BTreeMap;

use flaredb_node::Mib;
use flaredb_proto::v1::{ExamineResponse, RegionStatus, StatusResponse};
use photon_runtime::health::Warning;
use serde::Serialize;

use crate::cli::output::Row;

/// A node rejects timestamps from a clock that is this far ahead of its own.
const SKEW_BAD_MS: i64 = 500;
const SKEW_WARN_MS: i64 = 200;
/// Every write waits for a sync.
const SYNC_WARN_US: u64 = 10_000;
const SYNC_BAD_US: u64 = 100_000;
const LAG_WARN: u64 = 10_000;
/// The amount that a new node can receive at 90 MiB/s within the ten-minute timeout of `member add`.
const DATA_BYTES_MAX: u64 = 50 << 30;
const USED_WARN_PERCENT: u64 = 80;
const USED_BAD_PERCENT: u64 = 95;
const DAY_S: u64 = 86_400;
const EXPIRY_WARN_DAYS: u64 = 14;
/// Automatic renewal happens when a certificate has 10 days left.
const RENEWAL_WARN_DAYS: u64 = 9;
const EXPIRY_BAD_DAYS: u64 = 3;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// Healthy.
    Ok,
    /// Working, but needs attention.
    Warn,
    /// Something does not work, or is about to fail.
    Bad,
}

/// The result of one check.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) level: Level,
    check: &'static str,
    /// The node's ID or endpoint, or "cluster" for a cluster-wide check.
    node: String,
    found: String,
    /// The suggested fix; empty if the level is `Ok`.
    advice: String,
}

impl Row for Finding {
    const COLUMNS: &'static [&'static str] = &["LEVEL", "CHECK", "NODE", "FOUND", "DO"];

    fn cells(&self) -> Vec<String> {
        let level = match self.level {
            Level::Ok => "ok",
            Level::Warn => "warn",
            Level::Bad => "BAD",
        };
        let cells = [level, self.check, &self.node, &self.found, &self.advice];
        cells.map(str::to_owned).to_vec()
    }
}

/// The data collected from one node.
#[derive(Debug, Default)]
pub(super) struct NodeReport {
    pub(super) endpoint: String,
    pub(super) status: Option<StatusResponse>,
    pub(super) diagnostics: Option<ExamineResponse>,
    /// How far the node's clock is ahead of the local one.
    pub(super) clock_ahead_ms: i64,
    /// Why the status or diagnostics request failed.
    pub(super) error: Option<String>,
}

impl NodeReport {
    fn name(&self) -> String {
        self.status.as_ref().map_or_else(|| self.endpoint.clone(), |status| status.node_id.to_string())
    }

    fn region(&self) -> Option<&RegionStatus> {
        self.status.as_ref()?.regions.first()
    }

    fn finding(&self, level: Level, check: &'static str, found: String, advice: &str) -> Finding {
        finding(level, check, self.name(), found, advice)
    }
}

fn finding(level: Level, check: &'static str, node: String, found: String, advice: &str) -> Finding {
    let advice = if level == Level::Ok { String::new() } else { advice.to_owned() };
    Finding { level, check, node, found, advice }
}

/// Returns the highest level whose threshold `value` reaches.
fn level<T: PartialOrd>(value: T, warn: T, bad: T) -> Level {
    match () {
        () if value >= bad => Level::Bad,
        () if value >= warn => Level::Warn,
        () => Level::Ok,
    }
}

/// Runs all checks. `now_s` is the local Unix time in seconds.
pub(super) fn evaluate(nodes: &[NodeReport], now_s: u64) -> Vec<Finding> {
    let mut findings = vec![check_quorum(nodes)];
    findings.extend(check_clocks(nodes));
    for node in nodes {
        findings.extend(check_reachability(node, nodes));
        findings.extend(check_conditions(node));
        findings.extend(check_lag(node, nodes));
        if let Some(diagnostics) = &node.diagnostics {
            findings.extend([
                check_fsync(node, diagnostics),
                check_disk(node, diagnostics),
                check_data_size(node, diagnostics),
            ]);
            findings.extend(check_watches(node, diagnostics));
            findings.extend(check_connections(node, diagnostics));
            findings.extend(check_open_files(node, diagnostics));
            findings.push(check_certificate(node, diagnostics, nodes, now_s));
        }
    }
    findings
}

fn check_quorum(nodes: &[NodeReport]) -> Finding {
    let cluster = |level, found, advice| finding(level, "quorum", "cluster".to_owned(), found, advice);
    let leader = nodes.iter().filter_map(NodeReport::region).find(|region| region.role == "leader");
    let Some(leader) = leader else {
        let advice = "start nodes until a majority of the voters runs, or replace those that are lost";
        return cluster(Level::Bad, "no node leads".to_owned(), advice);
    };
    let voters: Vec<u64> =
        leader.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect();
    let responding_ids = nodes.iter().filter_map(|node| node.status.as_ref()).map(|status| status.node_id);
    let alive = responding_ids.filter(|id| voters.contains(id)).count();
    let spare = alive.saturating_sub(voters.len() / 2 + 1);
    let found = format!("node {} leads, {alive} of {} voters answer", leader.leader_id, voters.len());
    match (alive == voters.len(), spare) {
        (true, _) => cluster(Level::Ok, found, ""),
        (false, 0) => cluster(
            Level::Bad,
            found,
            "losing one more node stops writes: start or replace the missing ones now",
        ),
        (false, _) => cluster(Level::Warn, found, "start or replace the missing nodes"),
    }
}

fn check_reachability(node: &NodeReport, nodes: &[NodeReport]) -> Option<Finding> {
    let error = node.error.as_ref()?;
    if node.status.is_some() {
        let advice = "use an administrator's token, and see the node's log";
        return Some(node.finding(Level::Bad, "answer", error.clone(), advice));
    }
    let mut members =
        nodes.iter().filter_map(NodeReport::region).flat_map(|region| &region.members).peekable();
    if members.peek().is_some() && !members.any(|member| member.endpoint == node.endpoint) {
        let found = "no answer, and not a member of the cluster".to_owned();
        let advice = "take it out of --endpoints, or out of the context: photon context update";
        return Some(node.finding(Level::Warn, "answer", found, advice));
    }
    let advice = "check that it is running and reachable at this address; if it is lost, add a new node with \
                  `flaredb member add`, then remove this one with `flaredb member remove`";
    Some(node.finding(Level::Bad, "answer", error.clone(), advice))
}

fn check_conditions(node: &NodeReport) -> Vec<Finding> {
    let Some(status) = &node.status else { return Vec::new() };
    if !status.quarantined.is_empty() {
        let advice = if status.quarantined.starts_with("the replica is damaged") {
            "keep its files; check its disk, and start any other voter that is down"
        } else if status.quarantined.starts_with("the replica is stalled") {
            "check its disk and the kernel's log; if the disk keeps hanging, replace the node"
        } else {
            "keep its data directory for analysis; add a new node with a new id and an empty data directory, then remove this one"
        };
        return vec![node.finding(Level::Bad, "replica", status.quarantined.clone(), advice)];
    }
    let advice = |name: &str| match name {
        "space" => "free or enlarge the disk; writes resume by themselves",
        "raft" => "check that a majority of the voters is running and reachable from this node",
        _ => "see the node's log",
    };
    let failing_conditions = status.conditions.iter().filter(|condition| !condition.ok);
    let failures = failing_conditions.map(|condition| {
        let found = format!("{}: {}", condition.name, condition.reason);
        node.finding(Level::Bad, "ready", found, advice(&condition.name))
    });
    let mut findings: Vec<Finding> = failures.collect();
    if findings.is_empty() {
        findings.push(node.finding(Level::Ok, "ready", "ready".to_owned(), ""));
    }
    let notices = [
        ("damage", "check its disk; to end this warning, move those files out of the data directory"),
        ("stall", "check its disk and the kernel's log"),
    ];
    for (check, advice) in notices {
        let condition = status.conditions.iter().find(|condition| condition.name == check);
        if let Some(notice) = condition.filter(|notice| notice.ok && !notice.reason.is_empty()) {
            findings.push(node.finding(Level::Warn, check, notice.reason.clone(), advice));
        }
    }
    for check in ["capacity", "expiry"] {
        let condition = status.conditions.iter().find(|condition| condition.name == check);
        if let Some(warning) = condition.and_then(|condition| Warning::parse(&condition.reason)) {
            findings.push(node.finding(Level::Warn, check, warning.problem.to_owned(), warning.fix));
        }
    }
    findings
}

fn check_lag(node: &NodeReport, nodes: &[NodeReport]) -> Option<Finding> {
    let region = node.region()?;
    let committed = nodes.iter().filter_map(NodeReport::region).map(|region| region.committed_index).max()?;
    let lag_entries = committed.saturating_sub(region.applied_index);
    let found = format!("{lag_entries} entries behind");
    let advice = "check its disk and network; if it never catches up, replace it";
    Some(node.finding(level(lag_entries, LAG_WARN, u64::MAX), "lag", found, advice))
}

fn check_clocks(nodes: &[NodeReport]) -> Option<Finding> {
    let examined_nodes = || nodes.iter().filter(|node| node.diagnostics.is_some());
    let earliest = examined_nodes().min_by_key(|node| node.clock_ahead_ms)?;
    let latest = examined_nodes().max_by_key(|node| node.clock_ahead_ms)?;
    let skew_ms = latest.clock_ahead_ms - earliest.clock_ahead_ms;
    let mut found = format!("{skew_ms} ms apart");
    if skew_ms >= SKEW_WARN_MS {
        found = format!("node {} is {skew_ms} ms ahead of node {}", latest.name(), earliest.name());
    }
    let advice = "set up time synchronization (chrony) on both; two nodes that are 500 ms apart refuse each other's timestamps";
    Some(finding(level(skew_ms, SKEW_WARN_MS, SKEW_BAD_MS), "clock", "cluster".to_owned(), found, advice))
}

fn check_fsync(node: &NodeReport, diagnostics: &ExamineResponse) -> Finding {
    let found = format!("{} µs, at most {} µs", diagnostics.sync_median_us, diagnostics.sync_max_us);
    let advice = "every write waits for it: give node.data_dir a disk of its own, ideally an SSD with power-loss protection";
    node.finding(level(diagnostics.sync_median_us, SYNC_WARN_US, SYNC_BAD_US), "fsync", found, advice)
}

fn check_disk(node: &NodeReport, diagnostics: &ExamineResponse) -> Finding {
    let ExamineResponse { disk_free_bytes: free, disk_bytes: total, disk_low_bytes: low, .. } = *diagnostics;
    let level = match () {
        () if free < low => Level::Bad,
        () if free < low.saturating_mul(4) || free < total / 10 => Level::Warn,
        () => Level::Ok,
    };
    let found = format!("{} of {} free in {}", Mib(free), Mib(total), diagnostics.data_dir);
    let advice = format!("free or enlarge the disk; below {} writes are refused", Mib(low));
    node.finding(level, "disk", found, &advice)
}

fn check_data_size(node: &NodeReport, diagnostics: &ExamineResponse) -> Finding {
    let percent = diagnostics.state_bytes / (DATA_BYTES_MAX / 100);
    let found = format!("{} of the supported {}", Mib(diagnostics.state_bytes), Mib(DATA_BYTES_MAX));
    let advice = "a new node would take very long to catch up: delete unused data, or give some services a cluster of their own";
    node.finding(level(percent, USED_WARN_PERCENT, u64::MAX), "data", found, advice)
}

fn check_connections(node: &NodeReport, diagnostics: &ExamineResponse) -> Option<Finding> {
    let advice = "connections over the limit are closed: raise server.connections_max, or spread clients over more nodes";
    check_usage(
        node,
        "connections",
        diagnostics.connections.into(),
        diagnostics.connections_max.into(),
        advice,
    )
}

fn check_watches(node: &NodeReport, diagnostics: &ExamineResponse) -> Option<Finding> {
    let advice =
        "watches over the limit are refused: raise storage.watches_max, or spread clients over more nodes";
    check_usage(node, "watches", diagnostics.watches.into(), diagnostics.watches_max.into(), advice)
}

fn check_open_files(node: &NodeReport, diagnostics: &ExamineResponse) -> Option<Finding> {
    let advice = "the node stops if it runs out of file descriptors: raise the process's limit (LimitNOFILE=) and restart the node";
    check_usage(node, "files", diagnostics.files, diagnostics.files_max, advice)
}

/// Checks usage against a limit. Returns `None` if the limit is unknown (0).
fn check_usage(
    node: &NodeReport,
    check: &'static str,
    used: u64,
    limit: u64,
    advice: &str,
) -> Option<Finding> {
    let percent = used.saturating_mul(100).checked_div(limit)?;
    Some(node.finding(
        level(percent, USED_WARN_PERCENT, USED_BAD_PERCENT),
        check,
        format!("{used} of {limit}"),
        advice,
    ))
}

fn check_certificate(
    node: &NodeReport,
    diagnostics: &ExamineResponse,
    nodes: &[NodeReport],
    now_s: u64,
) -> Finding {
    const CHECK: &str = "certificate";
    let identity = &diagnostics.certificate_identity;
    if identity.is_empty() {
        return node.finding(Level::Ok, CHECK, "none, plaintext on loopback".to_owned(), "");
    }
    let days = diagnostics.certificate_expires_s.saturating_sub(now_s) / DAY_S;
    let found = format!("{identity}, expires in {days} days");
    let (warn_days, renewal_advice) = match diagnostics.certificate_renews_by_itself {
        true => (RENEWAL_WARN_DAYS, "it was not renewed; see the log of photon-join on that node"),
        false => (EXPIRY_WARN_DAYS, "issue a new one (photon pki issue) and copy it to the node"),
    };
    if days < warn_days {
        let level = if days < EXPIRY_BAD_DAYS { Level::Bad } else { Level::Warn };
        return node.finding(level, CHECK, found, renewal_advice);
    }
    let certificate_node = identity.rsplit_once('/').map(|(_, node)| node);
    if certificate_node != Some(diagnostics.node_id.to_string().as_str()) {
        let found = format!("{identity}, but this is node {}", diagnostics.node_id);
        let sharing_note = shared_identity_note(identity, nodes);
        let advice = format!(
            "{sharing_note}issue one for this node: photon pki issue … --service flaredb --node {}",
            diagnostics.node_id
        );
        return node.finding(Level::Warn, CHECK, found, &advice);
    }
    node.finding(Level::Ok, CHECK, found, "")
}

/// Returns a warning prefix if several nodes present this certificate identity, or an empty string.
fn shared_identity_note(identity: &str, nodes: &[NodeReport]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for diagnostics in nodes.iter().filter_map(|node| node.diagnostics.as_ref()) {
        *counts.entry(diagnostics.certificate_identity.as_str()).or_default() += 1;
    }
    match counts.get(identity).copied().unwrap_or_default() {
        0 | 1 => String::new(),
        count => format!("{count} nodes share it, so one stolen key compromises all of them: "),
    }
}

#[cfg(test)]
mod tests {
    use flaredb_proto::v1::{Condition, Member};

    use super::*;

    const NOW_S: u64 = 1_000_000_000;

    fn node(id: u64, voters: u64) -> NodeReport {
        let member = |node_id| Member { node_id, voter: true, ..Member::default() };
        let region = RegionStatus {
            role: if id == 1 { "leader" } else { "follower" }.to_owned(),
            leader_id: 1,
            committed_index: 100,
            applied_index: 100,
            members: (1..=voters).map(member).collect(),
            ..RegionStatus::default()
        };
        let diagnostics = ExamineResponse {
            node_id: id,
            sync_median_us: 200,
            disk_free_bytes: 50 << 30,
            disk_bytes: 100 << 30,
            disk_low_bytes: 64 << 20,
            certificate_identity: format!("spiffe://photon/flaredb/{id}"),
            certificate_expires_s: NOW_S + 90 * DAY_S,
            ..ExamineResponse::default()
        };
        NodeReport {
            status: Some(StatusResponse { node_id: id, regions: vec![region], ..StatusResponse::default() }),
            diagnostics: Some(diagnostics),
            ..NodeReport::default()
        }
    }

    fn cluster() -> Vec<NodeReport> {
        (1..=3).map(|id| node(id, 3)).collect()
    }

    /// The checks that are not ok, with their levels.
    fn problems(nodes: &[NodeReport]) -> Vec<(&'static str, Level)> {
        let findings = evaluate(nodes, NOW_S);
        assert!(findings.iter().all(|finding| (finding.level == Level::Ok) == finding.advice.is_empty()));
        let problems = findings.into_iter().filter(|finding| finding.level != Level::Ok);
        problems.map(|finding| (finding.check, finding.level)).collect()
    }

    fn problems_after(change: impl FnOnce(&mut NodeReport)) -> Vec<(&'static str, Level)> {
        let mut nodes = cluster();
        change(&mut nodes[2]);
        problems(&nodes)
    }

    #[test]
    fn healthy_cluster_has_no_problems() {
        assert_eq!(problems(&cluster()), []);
    }

    #[test]
    fn each_check_detects_its_problem() {
        let problems_with = |change: fn(&mut ExamineResponse)| {
            problems_after(|node| change(node.diagnostics.as_mut().unwrap()))
        };
        assert_eq!(problems_after(|node| node.clock_ahead_ms = 250), [("clock", Level::Warn)]);
        assert_eq!(problems_after(|node| node.clock_ahead_ms = -600), [("clock", Level::Bad)]);
        assert_eq!(problems_with(|response| response.sync_median_us = 20_000), [("fsync", Level::Warn)]);
        assert_eq!(problems_with(|response| response.sync_median_us = 200_000), [("fsync", Level::Bad)]);
        assert_eq!(problems_with(|response| response.disk_free_bytes = 9 << 30), [("disk", Level::Warn)]);
        assert_eq!(
            problems_with(|response| (response.watches, response.watches_max) = (85, 100)),
            [("watches", Level::Warn)]
        );
        assert_eq!(
            problems_with(|response| (response.files, response.files_max) = (1_000, 1_024)),
            [("files", Level::Bad)]
        );
        let many_connections =
            |response: &mut ExamineResponse| (response.connections, response.connections_max) = (900, 1_024);
        assert_eq!(problems_with(many_connections), [("connections", Level::Warn)]);
        assert_eq!(problems_with(|response| response.state_bytes = 41 << 30), [("data", Level::Warn)]);
        assert_eq!(problems_with(|response| response.disk_free_bytes = 63 << 20), [("disk", Level::Bad)]);
        assert_eq!(
            problems_with(|response| response.certificate_expires_s = NOW_S + 7 * DAY_S),
            [("certificate", Level::Warn)]
        );
        assert_eq!(
            problems_with(|response| response.certificate_expires_s = NOW_S - 1),
            [("certificate", Level::Bad)]
        );
        fn auto_renewing<const DAYS: u64>(response: &mut ExamineResponse) {
            response.certificate_renews_by_itself = true;
            response.certificate_expires_s = NOW_S + DAYS * DAY_S;
        }
        assert_eq!(problems_with(auto_renewing::<10>), []);
        assert_eq!(problems_with(auto_renewing::<8>), [("certificate", Level::Warn)]);
        let wrong_identity = |response: &mut ExamineResponse| {
            response.certificate_identity = "spiffe://photon/flaredb/1".to_owned()
        };
        assert_eq!(problems_with(wrong_identity), [("certificate", Level::Warn)]);
        let raise_commit_index =
            |node: &mut NodeReport| node.status.as_mut().unwrap().regions[0].committed_index = 50_000;
        assert_eq!(problems_after(raise_commit_index), [("lag", Level::Warn); 3]);
    }

    #[test]
    fn missing_node_is_bad_without_spare_voter() {
        let make_unreachable = |node: &mut NodeReport| {
            *node = NodeReport { error: Some("refused".to_owned()), ..NodeReport::default() }
        };
        assert_eq!(problems_after(make_unreachable), [("quorum", Level::Bad), ("answer", Level::Bad)]);
        let mut with_removed_node = cluster();
        let endpoint = "https://db9:1".to_owned();
        with_removed_node.push(NodeReport {
            endpoint,
            error: Some("refused".to_owned()),
            ..NodeReport::default()
        });
        assert_eq!(
            problems(&with_removed_node),
            [("answer", Level::Warn)],
            "a removed node is only a warning"
        );
        let mut five_nodes: Vec<NodeReport> = (1..=5).map(|id| node(id, 5)).collect();
        make_unreachable(&mut five_nodes[4]);
        assert_eq!(problems(&five_nodes)[0], ("quorum", Level::Warn));
        let mut leaderless = cluster();
        leaderless.remove(0);
        assert_eq!(problems(&leaderless)[0], ("quorum", Level::Bad));
    }

    #[test]
    fn server_warnings_are_reported() {
        for check in ["capacity", "expiry"] {
            let reason = "warning: a problem; fix: an action".to_owned();
            let mut nodes = cluster();
            let condition = Condition { name: check.to_owned(), ok: true, reason };
            nodes[0].status.as_mut().unwrap().conditions.push(condition);
            assert_eq!(problems(&nodes), [(check, Level::Warn)]);
        }
    }

    #[test]
    fn unready_and_quarantined_nodes_are_reported() {
        let space = Condition { name: "space".to_owned(), ok: false, reason: "0 MiB are free".to_owned() };
        let full_disk_problems = problems_after(|node| node.status.as_mut().unwrap().conditions.push(space));
        assert_eq!(full_disk_problems, [("ready", Level::Bad)]);
        let quarantine_problems =
            problems_after(|node| node.status.as_mut().unwrap().quarantined = "differs".to_owned());
        assert_eq!(quarantine_problems, [("replica", Level::Bad)]);
    }
}
