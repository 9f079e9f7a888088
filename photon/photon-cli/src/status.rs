//! `photon status`: every process of the cloud, its role, its health and, if it is not ready, why.
//!
//! All are asked at once; one that does not answer is a row that says so. FlareDB's and ChainFire's nodes name their
//! members, so that a node is shown even when the context does not know it.

mod machines;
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

use self::probe::{Answer, Kind};
pub(crate) use self::{probe::role_in_chainfire, quorum::Quorum};
use crate::{
    connect::{Credentials, failover},
    context,
    failure::{Misuse, Unhealthy},
    output::{Output, Row, remark},
};

/// How often processes that are waited for are asked.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// One process.
#[derive(Debug, Serialize)]
pub(crate) struct ProcessRow {
    process: String,
    /// Its node, in a cloud with an address.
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
    /// FlareDB and ChainFire: committed log entries, by the furthest node, that are not applied here.
    lag: Option<u64>,
    pub(crate) why: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<warnings::Warning>,
    /// How often it has ended by itself, if that is known here.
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
    fn words(self) -> &'static str {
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
            self.health.words().to_owned(),
            self.version.clone(),
            self.commit.as_deref().unwrap_or("-").to_owned(),
            number(self.feature_level.map(u64::from)),
            number(self.applied),
            number(self.lag),
            self.why.clone(),
        ]
    }
}

/// Shows every process of a context, once all are ready or `wait` is over.
///
/// # Errors
/// When one of them is not ready, after all have been shown; or when the context cannot be used.
pub(crate) async fn run(context: Option<&str>, output: Output, timeout_s: u64, wait: Duration) -> Result<()> {
    let context = context::load(context)?;
    let (until, mut told) = (Instant::now() + wait, String::new());
    let rows = loop {
        let rows = survey(&context, timeout_s).await?;
        let missing = unready(&rows);
        if missing.is_empty() || Instant::now() >= until {
            break rows;
        }
        if missing != told {
            remark(&format!("waiting for {missing}"));
            told = missing;
        }
        sleep(LOOK_EVERY).await;
    };
    output.rows(&rows)?;
    if let Some(quorum) = Quorum::of(&rows, &context).filter(|_| output == Output::Table) {
        remark(&quorum.to_string());
    }
    if output == Output::Table {
        for (warning, subject) in warnings::distinct(&rows) {
            remark(&format!("warning: {subject}: {}; fix: {}", warning.problem, warning.fix));
        }
    }
    match rows.iter().filter(|row| row.health != Health::Ready).count() {
        0 => Ok(()),
        unwell => Err(Unhealthy { unwell, all: rows.len() }.into()),
    }
}

/// Asks every process of a context once.
pub(crate) async fn survey(context: &context::Context, timeout_s: u64) -> Result<Vec<ProcessRow>> {
    let credentials = Credentials::read(context)?;
    let roster = failover::roster(context);
    let databases = failover::extended(
        context.flaredb_endpoints.clone(),
        roster.iter().filter(|node| node.voter).cloned(),
    );
    let databases = databases.into_iter().map(|endpoint| (Kind::FlareDb, endpoint));
    let dns = context.flashdns_endpoint.iter().map(|endpoint| (Kind::FlashDns, endpoint.clone()));
    let members = context.chainfire_endpoints.iter().map(|endpoint| (Kind::ChainFire, endpoint.clone()));
    let storage = context.lightningstor_endpoint.iter();
    let storage = storage.map(|endpoint| (Kind::LightningStor, endpoint.clone()));
    let balancing = context.fiberlb_endpoint.iter().map(|endpoint| (Kind::FiberLb, endpoint.clone()));
    let networks = context.prismnet_endpoint.iter().map(|endpoint| (Kind::PrismNet, endpoint.clone()));
    let machines = context.plasmavmc_endpoint.iter().map(|endpoint| (Kind::PlasmaVmc, endpoint.clone()));
    let services = dns.chain(storage).chain(balancing).chain(networks).chain(machines);
    let services =
        services.flat_map(|(kind, urls)| failover::split(&urls).map(|url| (kind, url)).collect::<Vec<_>>());
    let named: BTreeSet<_> = members.chain(databases).chain(services).collect();
    if named.is_empty() {
        let words = "the context has no endpoints: photon context update NAME --flaredb-endpoint URL …";
        return Err(Misuse(words.to_owned()).into());
    }
    let named = machines::of_cloud(named, &context.ca);
    let asking = ask_all(&credentials, named, Duration::from_secs(timeout_s));
    let mut rows = rows(&operator::told(asking, || "not all processes have answered yet".to_owned()).await);
    add_ends(&mut rows, &exits::of_cloud(&context.ca));
    for row in &mut rows {
        let socket =
            row.endpoint.strip_prefix("https://").and_then(|socket| socket.parse::<SocketAddr>().ok());
        row.node = socket
            .and_then(|socket| roster.iter().find(|node| node.address == socket.ip()))
            .map(|node| node.name.clone());
    }
    Ok(rows)
}

/// Tells of the processes of this machine how often they have ended by themselves, and why.
fn add_ends(rows: &mut [ProcessRow], ends: &[ExitHistory]) {
    for row in rows {
        if let Some(ends) = ends.iter().find(|ends| ends.endpoint == row.endpoint) {
            row.ends = Some(ends.times);
            if !row.why.is_empty() {
                row.why.push_str("; ");
            }
            row.why.push_str(&ends.words());
        }
    }
}

/// The processes that are not ready, in words.
fn unready(rows: &[ProcessRow]) -> String {
    let unready = rows.iter().filter(|row| row.health != Health::Ready);
    unready.map(|row| format!("{} ({})", row.name(), row.endpoint)).collect::<Vec<_>>().join(", ")
}

/// Asks the processes that were named, then those that they name, until there are no others.
async fn ask_all(
    credentials: &Credentials,
    named: BTreeSet<(Kind, String)>,
    timeout: Duration,
) -> BTreeMap<(Kind, String), Answer> {
    let (mut answers, mut waiting) = (BTreeMap::new(), named);
    while !waiting.is_empty() {
        let asked = std::mem::take(&mut waiting).into_iter().map(async |(kind, endpoint)| {
            let answer = probe::ask(credentials, kind, &endpoint, timeout).await;
            ((kind, endpoint), answer)
        });
        answers.extend(join_all(asked).await);
        let members = answers
            .iter()
            .flat_map(|((kind, _), answer)| answer.members().map(|endpoint| (*kind, endpoint.to_owned())));
        waiting = members.filter(|member| !answers.contains_key(member)).collect();
    }
    answers
}

fn rows(answers: &BTreeMap<(Kind, String), Answer>) -> Vec<ProcessRow> {
    let mut committed: BTreeMap<Kind, u64> = BTreeMap::new();
    for ((kind, _), answer) in answers {
        let furthest = committed.entry(*kind).or_default();
        *furthest = answer.committed().unwrap_or_default().max(*furthest);
    }
    let members: BTreeSet<_> = answers
        .iter()
        .flat_map(|((kind, _), answer)| answer.members().map(|member| (*kind, member.to_owned())))
        .collect();
    let row = |(place, answer): (&(Kind, String), &Answer)| {
        let (kind, endpoint) = place;
        let mut row = answer.row(*kind, endpoint, committed.get(kind).copied());
        let is_known = members.iter().any(|(of, _)| of == kind);
        let is_only = answers.keys().filter(|(of, _)| of == kind).count() == 1;
        row.why += match row.health {
            Health::NoAnswer if is_known && !members.contains(place) => {
                "; it is not a member of the cluster: take it out of the context (photon context update)"
            }
            Health::NoAnswer if is_only && matches!(kind, Kind::ChainFire | Kind::FlareDb) => {
                "; the context names no other node to ask: add them all (photon context update)"
            }
            _ => "",
        };
        row
    };
    answers.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::{probe::Seen, *};

    fn node(id: u64, role: &str, applied: u64) -> Answer {
        let members = vec![format!("https://db{id}:1")];
        let seen = Seen { role: role.to_owned(), applied, committed: applied, members };
        let report = format!(
            r#"{{"service": "flaredb", "node": "{id}", "version": "0.1.0", "draining": false,
                 "conditions": {{"raft": {{"ok": {}, "reason": "no leader"}}}}}}"#,
            id == 1
        );
        Answer {
            report: report::Report::parse(report.as_bytes()),
            serving: Ok(id == 1),
            cluster: Some(Ok(seen)),
        }
    }

    fn silent() -> Answer {
        Answer { report: None, serving: Err("connection refused".to_owned()), cluster: None }
    }

    #[test]
    fn dead_process_that_is_no_member_is_to_be_taken_out_of_the_context() {
        let mut answers = BTreeMap::from([
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 40)),
            ((Kind::FlareDb, "https://db2:1".to_owned()), silent()),
        ]);
        let advised = |answers: &_| rows(answers)[1].why.contains("take it out of the context");
        assert!(advised(&answers));
        let members = ["https://db1:1", "https://db2:1"].map(str::to_owned).to_vec();
        let seen = Seen { members, ..Seen::default() };
        let leader = Answer { cluster: Some(Ok(seen)), ..node(1, "leader", 40) };
        answers.insert((Kind::FlareDb, "https://db1:1".to_owned()), leader);
        assert!(!advised(&answers));
    }

    #[test]
    fn row_shows_commit_and_feature_level() {
        let report = br#"{"service": "flaredb", "node": "1", "version": "0.2.0", "commit": "82387d1d",
                          "feature_level": 1, "draining": false, "conditions": {}}"#;
        let answer = Answer { report: report::Report::parse(report), ..node(1, "leader", 40) };
        let cells = answer.row(Kind::FlareDb, "https://db1:1", None).cells();
        assert_eq!(cells[4..7], ["0.2.0", "82387d1d", "1"]);
    }

    #[test]
    fn warning_of_several_processes_is_listed_once() {
        let report = br#"{"service": "flaredb", "node": "1", "version": "0.2.0", "draining": false,
            "conditions": {"capacity": {"ok": true, "reason": "warning: nearly full; fix: delete"}}}"#;
        let answer = Answer { report: report::Report::parse(report), ..node(1, "leader", 40) };
        let rows = ["https://db1:1", "https://db2:1"].map(|url| answer.row(Kind::FlareDb, url, None));
        assert_eq!(rows[0].why, "");
        let listed: Vec<_> = warnings::distinct(&rows)
            .iter()
            .map(|(warning, subject)| {
                format!("{subject}|{}|{}|{}", warning.check, warning.problem, warning.fix)
            })
            .collect();
        assert_eq!(listed, ["flaredb|capacity|nearly full|delete"]);
    }

    #[test]
    fn one_clusters_lag_is_not_measured_by_another() {
        let answers = BTreeMap::from([
            ((Kind::ChainFire, "https://cf1:1".to_owned()), node(1, "leader", 9)),
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 4_000)),
        ]);
        assert!(rows(&answers).iter().all(|row| row.lag == Some(0)));
    }

    #[test]
    fn process_that_has_ended_by_itself_is_told_with_how_often_and_why() {
        let answers = BTreeMap::from([
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 40)),
            ((Kind::FlashDns, "https://dns:1".to_owned()), silent()),
        ]);
        let ends = r#"[{"endpoint": "https://dns:1", "times": 2, "in_a_row": 2, "at_s": 0, "why": "signal: 9 (SIGKILL)"}]"#;
        let mut rows = rows(&answers);
        add_ends(&mut rows, &serde_json::from_str::<Vec<ExitHistory>>(ends).unwrap());
        assert_eq!([rows[0].ends, rows[1].ends], [None, Some(2)]);
        let why = &rows[1].why;
        assert!(why.starts_with("connection refused; crashed 2 times, last "), "{why}");
        assert!(why.ends_with(" ago: signal: 9 (SIGKILL)"), "{why}");
    }

    #[test]
    fn every_process_is_a_row_with_its_lag_and_why_it_is_not_ready() {
        let answers = BTreeMap::from([
            ((Kind::FlareDb, "https://db1:1".to_owned()), node(1, "leader", 40)),
            ((Kind::FlareDb, "https://db2:1".to_owned()), node(2, "follower", 37)),
            ((Kind::FlashDns, "https://dns:1".to_owned()), silent()),
        ]);
        let shown = rows(&answers).iter().map(|row| row.cells().join(" | ")).collect::<Vec<_>>().join("\n");
        expect_test::expect![[r#"
            flaredb/1 | https://db1:1 | leader | ready | 0.1.0 | - | 0 | 40 | 0 | raft: no leader
            flaredb/2 | https://db2:1 | follower | not ready | 0.1.0 | - | 0 | 37 | 3 | raft: no leader
            flashdns | https://dns:1 | dns | no answer | - | - | - | - | - | connection refused"#]]
        .assert_eq(&shown);
    }
}
