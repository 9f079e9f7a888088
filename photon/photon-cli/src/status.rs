//! `photon status`: lists every process of the cloud with its role and health, and the reason if it is not
//! ready.
//!
//! Processes are probed concurrently, and an unreachable one still gets a row. FlareDB and ChainFire report
//! their cluster members, so members that are missing from the context are shown too.

mod discovery;
mod probe;
mod quorum;
mod report;
pub(crate) mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use anyhow::Result;
use futures::future::join_all;
use photon_runtime::operator;
use photon_up::exits::{self, ExitHistory};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::probe::{Kind, ProbeResult};
pub(crate) use self::{probe::role_in_chainfire, quorum::Quorum};
use crate::{
    connect::{Credentials, failover},
    context,
    failure::{Misuse, Unhealthy},
    output::{Output, Row, remark},
};

/// The delay between probes while waiting for processes to become ready.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The status of one process.
#[derive(Debug, Serialize)]
pub(crate) struct ProcessRow {
    process: String,
    /// The node that runs the process. Only known if the cloud was started with an address.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    pub(crate) endpoint: String,
    role: String,
    health: Health,
    version: String,
    commit: Option<String>,
    pub(crate) feature_level: Option<u32>,
    /// FlareDB and ChainFire: log entries applied.
    applied: Option<u64>,
    /// FlareDB and ChainFire: the cluster's highest commit index minus this member's applied index.
    lag: Option<u64>,
    pub(crate) why: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<warnings::Warning>,
    /// How many times the process has crashed. Only known for processes on the local node.
    #[serde(skip_serializing_if = "Option::is_none")]
    ends: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Health {
    Ready,
    NotReady,
    Draining,
    NoAnswer,
}

impl Health {
    fn label(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::NotReady => "not ready",
            Self::Draining => "draining",
            Self::NoAnswer => "no answer",
        }
    }
}

impl ProcessRow {
    pub(crate) fn service(&self) -> &str {
        self.process.split('/').next().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> String {
        self.node.as_ref().map_or_else(|| self.process.clone(), |node| format!("{}/{node}", self.service()))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.health == Health::Ready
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

/// Prints every process of a context, once all are ready or `wait` has elapsed. Fails after printing if any
/// process is not ready.
pub(crate) async fn run(context: Option<&str>, output: Output, timeout_s: u64, wait: Duration) -> Result<()> {
    let context = context::load(context)?;
    let deadline = Instant::now() + wait;
    let mut last_reported = String::new();
    let rows = loop {
        let rows = probe_cloud(&context, timeout_s).await?;
        let pending = format_unready(&rows);
        if pending.is_empty() || Instant::now() >= deadline {
            break rows;
        }
        if pending != last_reported {
            remark(&format!("waiting for {pending}"));
            last_reported = pending;
        }
        sleep(POLL_INTERVAL).await;
    };
    output.rows(&rows)?;
    if let Some(quorum) = Quorum::from_rows(&rows, &context).filter(|_| output == Output::Table) {
        remark(&quorum.to_string());
    }
    if output == Output::Table {
        for (warning, subject) in warnings::distinct(&rows) {
            remark(&format!("warning: {subject}: {}; fix: {}", warning.problem, warning.fix));
        }
    }
    match rows.iter().filter(|row| row.health != Health::Ready).count() {
        0 => Ok(()),
        unready_count => Err(Unhealthy { not_ready: unready_count, total: rows.len() }.into()),
    }
}

/// Probes every process of a context once.
pub(crate) async fn probe_cloud(context: &context::Context, timeout_s: u64) -> Result<Vec<ProcessRow>> {
    let credentials = Credentials::read(context)?;
    let roster = failover::roster(context);
    let databases = failover::with_node_endpoints(
        context.flaredb_endpoints.clone(),
        roster.iter().filter(|node| node.voter).cloned(),
    );
    let databases = databases.into_iter().map(|endpoint| (Kind::FlareDb, endpoint));
    let dns = context.flashdns_endpoint.iter().map(|endpoint| (Kind::FlashDns, endpoint.clone()));
    let members = context.chainfire_endpoints.iter().map(|endpoint| (Kind::ChainFire, endpoint.clone()));
    let storage = context.lightningstor_endpoint.iter();
    let storage = storage.map(|endpoint| (Kind::LightningStor, endpoint.clone()));
    let lb = context.fiberlb_endpoint.iter().map(|endpoint| (Kind::FiberLb, endpoint.clone()));
    let networks = context.prismnet_endpoint.iter().map(|endpoint| (Kind::PrismNet, endpoint.clone()));
    let compute = context.plasmavmc_endpoint.iter().map(|endpoint| (Kind::PlasmaVmc, endpoint.clone()));
    let services = dns.chain(storage).chain(lb).chain(networks).chain(compute);
    let services =
        services.flat_map(|(kind, urls)| failover::split(&urls).map(|url| (kind, url)).collect::<Vec<_>>());
    let targets: BTreeSet<_> = members.chain(databases).chain(services).collect();
    if targets.is_empty() {
        let message = "the context has no endpoints: photon context update NAME --flaredb-endpoint URL …";
        return Err(Misuse(message.to_owned()).into());
    }
    let targets = discovery::discover_processes(targets, &context.ca);
    let probing = probe_all(&credentials, targets, Duration::from_secs(timeout_s));
    let responses =
        operator::with_progress(probing, || "not all processes have answered yet".to_owned()).await;
    let mut rows = rows(&responses);
    add_exit_history(&mut rows, &exits::read_local_histories(&context.ca));
    for row in &mut rows {
        let socket =
            row.endpoint.strip_prefix("https://").and_then(|socket| socket.parse::<SocketAddr>().ok());
        row.node = socket
            .and_then(|socket| roster.iter().find(|node| node.address == socket.ip()))
            .map(|node| node.name.clone());
    }
    Ok(rows)
}

/// Adds the crash count and the last exit reason to the rows of local processes.
fn add_exit_history(rows: &mut [ProcessRow], histories: &[ExitHistory]) {
    for row in rows {
        if let Some(history) = histories.iter().find(|history| history.endpoint == row.endpoint) {
            row.ends = Some(history.times);
            if !row.why.is_empty() {
                row.why.push_str("; ");
            }
            row.why.push_str(&history.summary());
        }
    }
}

/// Lists the processes that are not ready, separated by commas.
fn format_unready(rows: &[ProcessRow]) -> String {
    let unready = rows.iter().filter(|row| row.health != Health::Ready);
    unready.map(|row| format!("{} ({})", row.name(), row.endpoint)).collect::<Vec<_>>().join(", ")
}

/// Probes the given processes, then the cluster members that they report, until no new members appear.
async fn probe_all(
    credentials: &Credentials,
    targets: BTreeSet<(Kind, String)>,
    timeout: Duration,
) -> BTreeMap<(Kind, String), ProbeResult> {
    let mut results = BTreeMap::new();
    let mut pending = targets;
    while !pending.is_empty() {
        let probes = std::mem::take(&mut pending).into_iter().map(async |(kind, endpoint)| {
            let result = probe::probe_process(credentials, kind, &endpoint, timeout).await;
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

    fn node(id: u64, role: &str, applied: u64) -> ProbeResult {
        let members = vec![format!("https://db{id}:1")];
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
        let members = ["https://db1:1", "https://db2:1"].map(str::to_owned).to_vec();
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
        let lines: Vec<_> = warnings::distinct(&rows)
            .iter()
            .map(|(warning, subject)| {
                format!("{subject}|{}|{}|{}", warning.check, warning.problem, warning.fix)
            })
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
    fn row_shows_crash_count_and_reason() {
        let results = BTreeMap::from([
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 40)),
            ((Kind::FlashDns, "https://dns:1".to_owned()), unreachable_process()),
        ]);
        let histories = r#"[{"endpoint": "https://dns:1", "times": 2, "in_a_row": 2, "at_s": 0, "why": "signal: 9 (SIGKILL)"}]"#;
        let mut rows = rows(&results);
        add_exit_history(&mut rows, &serde_json::from_str::<Vec<ExitHistory>>(histories).unwrap());
        assert_eq!([rows[0].ends, rows[1].ends], [None, Some(2)]);
        let why = &rows[1].why;
        assert!(why.starts_with("connection refused; crashed 2 times, last "), "{why}");
        assert!(why.ends_with(" ago: signal: 9 (SIGKILL)"), "{why}");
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
