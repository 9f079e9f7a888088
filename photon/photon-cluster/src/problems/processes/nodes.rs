//! Summarizes the processes of a large cloud in one row per node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use photon_runtime::output::Row;
use serde::Serialize;

use super::{ProcessRow, socket_of};

/// The processes of one node, as `photon status` prints them.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct NodeRow {
    node: String,
    address: Option<IpAddr>,
    role: String,
    health: String,
    /// Differing values of the node's processes are separated by commas, here and below.
    version: String,
    commit: String,
    feature_level: String,
}

impl NodeRow {
    /// Returns a row for each node, in the order of their addresses. Omits processes whose node is unknown.
    pub fn summarize(processes: &[ProcessRow]) -> Vec<Self> {
        let mut nodes = BTreeMap::<&str, Vec<&ProcessRow>>::new();
        for process in processes {
            if let Some(node) = &process.node {
                nodes.entry(node).or_default().push(process);
            }
        }
        let mut rows: Vec<_> = nodes.iter().map(|(node, processes)| Self::new(node, processes)).collect();
        rows.sort_by_key(|row| row.address);
        rows
    }

    fn new(node: &str, processes: &[&ProcessRow]) -> Self {
        Self {
            node: node.to_owned(),
            address: processes
                .iter()
                .find_map(|process| socket_of(&process.endpoint))
                .map(|socket| socket.ip()),
            role: role(processes),
            health: health(processes),
            version: distinct(processes, |process| Some(process.version.clone())),
            commit: distinct(processes, |process| process.commit.clone()),
            feature_level: distinct(processes, |process| {
                process.feature_level.map(|level| level.to_string())
            }),
        }
    }
}

fn role(processes: &[&ProcessRow]) -> String {
    let stores = || processes.iter().filter(|process| process.is_store());
    let led: Vec<_> = stores().filter(|store| store.role == "leader").map(|store| store.service()).collect();
    if !led.is_empty() {
        return format!("leader of {}", led.join(" and "));
    }
    if stores().any(|store| store.role == "learner") {
        return "learner".to_owned();
    }
    if stores().next().is_some() { "voter" } else { "worker" }.to_owned()
}

fn health(processes: &[&ProcessRow]) -> String {
    match processes.iter().filter(|process| process.is_ready()).count() {
        ready if ready == processes.len() => "ready".to_owned(),
        _ if !processes.iter().any(|process| process.has_answered()) => "no answer".to_owned(),
        ready => format!("{ready} of {} ready", processes.len()),
    }
}

/// Joins the distinct values of the processes that have answered.
fn distinct(processes: &[&ProcessRow], value: fn(&ProcessRow) -> Option<String>) -> String {
    let answered = processes.iter().copied().filter(|process| process.has_answered());
    let values: BTreeSet<_> = answered.filter_map(value).collect();
    if values.is_empty() { "-".to_owned() } else { Vec::from_iter(values).join(", ") }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] =
        &["NODE", "ADDRESS", "ROLE", "HEALTH", "VERSION", "COMMIT", "LEVEL"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.node.clone(),
            self.address.map_or_else(|| "-".to_owned(), |address| address.to_string()),
            self.role.clone(),
            self.health.clone(),
            self.version.clone(),
            self.commit.clone(),
            self.feature_level.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Health, *};

    fn process(service: &str, number: u8, role: &str, health: Health) -> ProcessRow {
        ProcessRow {
            process: service.to_owned(),
            node: Some(format!("n{number}")),
            endpoint: format!("https://10.0.0.{number}:7001"),
            role: role.to_owned(),
            health,
            version: "0.2.0".to_owned(),
            feature_level: Some(6),
            ..ProcessRow::default()
        }
    }

    #[test]
    fn ready_process_needs_details_only_for_an_unusual_note() {
        let needs_details = |why: &str| {
            ProcessRow { why: why.to_owned(), ..process("chainfire", 1, "leader", Health::Ready) }
                .needs_details()
        };
        assert!(!needs_details(""));
        assert!(!needs_details("gossip: 29 of 29 other nodes are alive"));
        assert!(needs_details("gossip: 28 of 29 other nodes are alive"));
        assert!(needs_details("gossip: 29 of 29 other nodes are alive; space: low"));
    }

    #[test]
    fn node_rows_show_roles_health_and_mixed_versions() {
        let processes = [
            process("chainfire", 1, "leader", Health::Ready),
            process("flaredb", 1, "leader", Health::Ready),
            process("flaredb", 2, "follower", Health::NotReady),
            ProcessRow { version: "0.1.0".to_owned(), ..process("flashdns", 2, "dns", Health::Ready) },
            process("flaredb", 3, "learner", Health::Ready),
            process("flashdns", 10, "dns", Health::NoAnswer),
            ProcessRow { node: None, ..process("flashdns", 11, "dns", Health::Ready) },
        ];

        let lines: Vec<_> =
            NodeRow::summarize(&processes).iter().map(|row| row.cells().join(" | ")).collect();

        expect_test::expect![[r#"
            n1 | 10.0.0.1 | leader of chainfire and flaredb | ready | 0.2.0 | - | 6
            n2 | 10.0.0.2 | voter | 1 of 2 ready | 0.1.0, 0.2.0 | - | 6
            n3 | 10.0.0.3 | learner | ready | 0.2.0 | - | 6
            n10 | 10.0.0.10 | worker | no answer | - | - | -"#]]
        .assert_eq(&lines.join("\n"));
    }
}
