//! The status of every process of a cloud.
//!
//! Processes are probed concurrently, and an unreachable one still gets a row. FlareDB and ChainFire report
//! their cluster members, so members that are missing from the context are included.

mod discovery;
mod nodes;
mod probe;
mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use futures::future::join_all;
use photon_join_proto::cloud::Process;
use photon_runtime::{advice::Fix, output::Row};
use serde::Serialize;

use self::probe::{Kind, ProbeResult};
pub use self::{nodes::NodeRow, probe::role_in_chainfire};
use super::{
    prober::{Prober, url},
    refused_store::{self, RefusedStore},
};
use crate::API_PORT;

/// The kind of the problem that a node would not start again.
pub(super) const RESTART: &str = "restart";

/// The status of one process, as `photon status` prints it.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct ProcessRow {
    pub(crate) process: String,
    /// The node that runs the process. Only known if the cloud was started with an address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The URL of the process's API.
    pub endpoint: String,
    pub(crate) role: String,
    pub(crate) health: Health,
    pub(crate) version: String,
    pub(super) commit: Option<String>,
    pub(super) feature_level: Option<u32>,
    /// FlareDB and ChainFire: log entries applied.
    pub(super) applied: Option<u64>,
    /// FlareDB and ChainFire: the cluster's highest commit index minus this member's applied index.
    pub(super) lag: Option<u64>,
    /// The reason why the process is not ready, or its notes.
    pub why: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<Warning>,
    /// How many times the process has crashed. Only known for processes on the local node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends: Option<u32>,
    /// FlareDB and ChainFire: the cluster's members, as this one knows them.
    #[serde(skip)]
    pub(super) members: Vec<Member>,
    /// The names of the unmet conditions.
    #[serde(skip)]
    pub(super) unmet: Vec<String>,
    /// The notes of the met conditions, keyed by their names.
    #[serde(skip)]
    pub(super) notes: BTreeMap<String, String>,
    /// FlareDB and ChainFire: why `photon up` left it stopped. Only known on its own node.
    #[serde(skip)]
    pub(super) refusal: Option<RefusedStore>,
}

/// A problem that a process reports, and that does not affect its readiness.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Warning {
    pub(super) check: String,
    pub(super) problem: String,
    pub(super) fix: String,
    #[serde(skip)]
    pub(super) action: Option<Fix>,
    /// For a fault on the paths to other nodes, their names.
    #[serde(skip)]
    pub(super) peers: Vec<String>,
}

/// A member of FlareDB or ChainFire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    /// Its client URL. Empty if it has not published one yet.
    pub(super) endpoint: String,
    pub(super) is_voter: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Health {
    Ready,
    NotReady,
    Draining,
    #[default]
    NoAnswer,
}

impl Health {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::NotReady => "not ready",
            Self::Draining => "draining",
            Self::NoAnswer => "no answer",
        }
    }
}

impl ProcessRow {
    /// The name of the service.
    pub fn service(&self) -> &str {
        self.process.split('/').next().unwrap_or_default()
    }

    /// The name of the process, such as `flaredb/node-1`.
    pub fn name(&self) -> String {
        self.node.as_ref().map_or_else(|| self.process.clone(), |node| format!("{}/{node}", self.service()))
    }

    /// Like the name, but independent of whether the process answers.
    pub(super) fn id(&self) -> String {
        let address = self.endpoint.trim_start_matches("https://");
        format!("{}/{}", self.service(), self.node.as_deref().unwrap_or(address))
    }

    pub(super) fn is_store(&self) -> bool {
        matches!(self.service(), "flaredb" | "chainfire")
    }

    pub(super) fn is_short_of_space(&self) -> bool {
        self.unmet.iter().any(|name| name == "space")
    }

    /// Why the process, or the node of this `photon-join`, would not start again.
    pub fn start_failure(&self) -> Option<&str> {
        let warning = self.warnings.iter().find(|warning| warning.check == RESTART)?;
        Some(&warning.problem)
    }

    /// The release number that the process reports.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Its version and commit, as `photon --version` prints them, if its own report is known.
    pub fn build(&self) -> Option<String> {
        let commit = self.commit.as_ref().map(|commit| format!(" ({commit})")).unwrap_or_default();
        self.feature_level.map(|_level| format!("{}{commit}", self.version))
    }

    /// The feature level that the process reports.
    pub fn feature_level(&self) -> Option<u32> {
        self.feature_level
    }

    /// How many log entries this member of FlareDB or ChainFire has applied.
    pub fn applied(&self) -> Option<u64> {
        self.applied
    }

    /// Whether this member of FlareDB or ChainFire leads its cluster.
    pub fn is_leader(&self) -> bool {
        self.role == "leader"
    }

    /// Whether this is a member of FlareDB or ChainFire that does not say that it is a learner.
    pub fn has_vote(&self) -> bool {
        self.is_store() && self.role != "learner"
    }

    /// Whether the process answered, ready or not.
    pub fn has_answered(&self) -> bool {
        self.health != Health::NoAnswer
    }

    /// Whether the process is ready.
    pub fn is_ready(&self) -> bool {
        self.health == Health::Ready
    }

    /// Whether a [`NodeRow`] omits something of this process that an operator should see.
    pub fn needs_details(&self) -> bool {
        !self.is_ready() || !self.is_routine() || self.node.is_none()
    }

    /// Whether the process has no note, or only ChainFire's count of live nodes with none missing.
    fn is_routine(&self) -> bool {
        let gossip = self.why.strip_prefix("gossip: ");
        let counts = gossip.and_then(|note| note.strip_suffix(" other nodes are alive")?.split_once(" of "));
        self.why.is_empty() || counts.is_some_and(|(alive, all)| alive == all)
    }
}

impl From<Process> for ProcessRow {
    fn from(process: Process) -> Self {
        let label = process.health.replace('_', " ");
        let states = [Health::Ready, Health::NotReady, Health::Draining];
        Self {
            process: process.name,
            node: Some(process.node).filter(|node| !node.is_empty()),
            endpoint: process.endpoint,
            role: process.role,
            health: states.into_iter().find(|state| state.label() == label).unwrap_or_default(),
            version: process.version,
            commit: process.commit,
            feature_level: process.feature_level,
            applied: process.applied,
            why: process.reason,
            ..Self::default()
        }
    }
}

impl Row for ProcessRow {
    const COLUMNS: &'static [&'static str] =
        &["PROCESS", "ENDPOINT", "ROLE", "HEALTH", "VERSION", "COMMIT", "LEVEL", "APPLIED", "LAG", "WHY"];

    fn cells(&self) -> Vec<String> {
        let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
        vec![
            self.name(),
            self.endpoint.clone(),
            self.role.clone(),
            self.health.label().to_owned(),
            self.version.clone(),
            self.commit.as_deref().unwrap_or("-").to_owned(),
            number(self.feature_level.map(u64::from)),
            number(self.applied),
            number(self.lag),
            self.why.clone(),
        ]
    }
}

impl From<&ProcessRow> for Process {
    fn from(row: &ProcessRow) -> Self {
        Self {
            name: row.process.clone(),
            node: row.node.clone().unwrap_or_default(),
            endpoint: row.endpoint.clone(),
            role: row.role.clone(),
            health: row.health.label().replace(' ', "_"),
            version: row.version.clone(),
            reason: row.why.clone(),
            commit: row.commit.clone(),
            feature_level: row.feature_level,
            applied: row.applied,
        }
    }
}

/// Probes every process once. `photon-join` of a cloud without an address is included only on request.
pub async fn probe_cloud(prober: &Prober, with_standalone_join: bool) -> Vec<ProcessRow> {
    let mut targets = discovery::discover_processes(&prober.context, &prober.roster);
    if with_standalone_join {
        targets.extend(prober.nodes().iter().map(|node| (Kind::Join, url(node.address, API_PORT))));
    }
    let mut rows = rows(&probe_all(prober, targets).await);
    for row in &mut rows {
        let address = socket_of(&row.endpoint).map(|socket| socket.ip());
        let node = prober.roster.iter().find(|node| Some(node.address) == address);
        row.node = node.map(|node| node.name.clone());
    }
    refused_store::explain(&mut rows, &prober.context.ca);
    rows
}

pub(super) fn socket_of(endpoint: &str) -> Option<SocketAddr> {
    endpoint.strip_prefix("https://")?.parse().ok()
}

/// Probes the given processes, then the cluster members that they report, until no new members appear.
async fn probe_all(
    prober: &Prober,
    targets: BTreeSet<(Kind, String)>,
) -> BTreeMap<(Kind, String), ProbeResult> {
    let mut results = BTreeMap::new();
    let mut pending = targets;
    while !pending.is_empty() {
        let probes = std::mem::take(&mut pending).into_iter().map(|(kind, endpoint)| async move {
            let result = probe::probe_process(prober, kind, &endpoint).await;
            ((kind, endpoint), result)
        });
        results.extend(join_all(probes).await);
        let members = results
            .iter()
            .flat_map(|((kind, _), result)| result.members().map(|endpoint| (*kind, endpoint.to_owned())));
        pending = members.filter(|member| !results.contains_key(member)).collect();
    }
    results
}

fn rows(results: &BTreeMap<(Kind, String), ProbeResult>) -> Vec<ProcessRow> {
    let mut committed: BTreeMap<Kind, u64> = BTreeMap::new();
    for ((kind, _), result) in results {
        let highest = committed.entry(*kind).or_default();
        *highest = result.committed().unwrap_or_default().max(*highest);
    }
    let members: BTreeSet<_> = results
        .iter()
        .flat_map(|((kind, _), result)| result.members().map(|member| (*kind, member.to_owned())))
        .collect();
    let row = |(target, result): (&(Kind, String), &ProbeResult)| {
        let (kind, endpoint) = target;
        let mut row = result.row(*kind, endpoint, committed.get(kind).copied());
        let is_membership_known = members.iter().any(|(other_kind, _)| other_kind == kind);
        let is_only_endpoint = results.keys().filter(|(other_kind, _)| other_kind == kind).count() == 1;
        row.why += match row.health {
            Health::NoAnswer if is_membership_known && !members.contains(target) => {
                "; it is not a member of the cluster: take it out of the context (photon context update)"
            }
            Health::NoAnswer if is_only_endpoint && matches!(kind, Kind::ChainFire | Kind::FlareDb) => {
                "; the context names no other node to ask: add them all (photon context update)"
            }
            _ => "",
        };
        row
    };
    results.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::{probe::ClusterView, *};

    fn voter(id: u64) -> Member {
        Member { endpoint: format!("https://db{id}:1"), is_voter: true }
    }

    fn node(id: u64, role: &str, applied: u64) -> ProbeResult {
        let members = vec![voter(id)];
        let view = ClusterView { role: role.to_owned(), applied, committed: applied, members };
        let report = format!(
            r#"{{"service": "flaredb", "node": "{id}", "version": "0.1.0", "draining": false,
                 "conditions": {{"raft": {{"ok": {}, "reason": "no leader"}}}}}}"#,
            id == 1
        );
        ProbeResult {
            report: report::Report::parse(report.as_bytes()),
            serving: Ok(id == 1),
            cluster: Some(Ok(view)),
        }
    }

    fn unreachable_process() -> ProbeResult {
        ProbeResult { report: None, serving: Err("connection refused".to_owned()), cluster: None }
    }

    #[test]
    fn unreachable_non_member_suggests_context_update() {
        let mut results = BTreeMap::from([
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 40)),
            ((Kind::FlareDb, "https://db2:1".to_owned()), unreachable_process()),
        ]);
        let has_hint = |results: &_| rows(results)[1].why.contains("take it out of the context");
        assert!(has_hint(&results));
        let members = vec![voter(1), voter(2)];
        let view = ClusterView { members, ..ClusterView::default() };
        let leader = ProbeResult { cluster: Some(Ok(view)), ..node(1, "leader", 40) };
        results.insert((Kind::FlareDb, "https://db1:1".to_owned()), leader);
        assert!(!has_hint(&results));
    }

    #[test]
    fn row_shows_commit_and_feature_level() {
        let report = br#"{"service": "flaredb", "node": "1", "version": "0.2.0", "commit": "82387d1d",
                          "feature_level": 1, "draining": false, "conditions": {}}"#;
        let result = ProbeResult { report: report::Report::parse(report), ..node(1, "leader", 40) };
        let cells = result.row(Kind::FlareDb, "https://db1:1", None).cells();
        assert_eq!(cells[4..7], ["0.2.0", "82387d1d", "1"]);
    }

    #[test]
    fn warning_of_several_processes_is_listed_once() {
        let report = br#"{"service": "flaredb", "node": "1", "version": "0.2.0", "draining": false,
            "conditions": {"capacity": {"ok": true, "reason": "warning: nearly full; fix: delete"}}}"#;
        let result = ProbeResult { report: report::Report::parse(report), ..node(1, "leader", 40) };
        let rows = ["https://db1:1", "https://db2:1"].map(|url| result.row(Kind::FlareDb, url, None));
        assert_eq!(rows[0].why, "");
        let lines: Vec<_> = crate::problems::notices(&rows)
            .iter()
            .map(|found| format!("{}|{}|{}|{}", found.subject, found.kind, found.message, found.fix))
            .collect();
        assert_eq!(lines, ["flaredb|capacity|nearly full|delete"]);
    }

    #[test]
    fn lag_is_computed_per_cluster() {
        let results = BTreeMap::from([
            ((Kind::ChainFire, "https://cf1:1".to_owned()), node(1, "leader", 9)),
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 4_000)),
        ]);
        assert!(rows(&results).iter().all(|row| row.lag == Some(0)));
    }

    #[test]
    fn rows_show_lag_and_unready_reason() {
        let results = BTreeMap::from([
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 40)),
            ((Kind::FlareDb, "https://db2:1".to_owned()), node(2, "follower", 37)),
            ((Kind::FlashDns, "https://dns:1".to_owned()), unreachable_process()),
        ]);
        let table = rows(&results).iter().map(|row| row.cells().join(" | ")).collect::<Vec<_>>().join("\n");
        expect_test::expect![[r#"
            flaredb/1 | https://db1:1 | leader | ready | 0.1.0 | - | 0 | 40 | 0 | raft: no leader
            flaredb/2 | https://db2:1 | follower | not ready | 0.1.0 | - | 0 | 37 | 3 | raft: no leader
            flashdns | https://dns:1 | dns | no answer | - | - | - | - | - | connection refused"#]]
        .assert_eq(&table);
    }
}
