//! Applies the rules to a cloud of three voters.

use photon_join_proto::cloud::Inspection;

use super::{nodes::DAY_S, *};
use crate::problems::{
    RefusedStore,
    processes::{Member, Warning},
    rehearsals::Cut,
};

const NOW_S: u64 = 1_800_000_000;
const NAMES: [&str; 3] = ["a", "b", "c"];

struct Cloud {
    processes: Vec<ProcessRow>,
    nodes: BTreeMap<String, Result<NodeFacts, String>>,
    in_maintenance: Option<&'static str>,
    resources: Resources,
}

fn process(service: &str, node: &str) -> ProcessRow {
    let endpoint = |node| format!("https://{service}.{node}");
    ProcessRow {
        process: service.to_owned(),
        node: Some(node.to_owned()),
        endpoint: endpoint(node),
        health: Health::Ready,
        feature_level: Some(1),
        members: NAMES.map(|node| Member { endpoint: endpoint(node), is_voter: true }).to_vec(),
        ..ProcessRow::default()
    }
}

fn notice_of(kind: &str, peers: &[&str]) -> Warning {
    let peers = peers.iter().map(|peer| (*peer).to_owned()).collect();
    Warning { check: kind.into(), problem: "p".into(), fix: "f".into(), action: None, peers }
}

impl Cloud {
    /// Only the first node takes backups. The observer's clock is an hour behind.
    fn healthy() -> Self {
        let facts = |name: &str| NodeFacts {
            name: name.to_owned(),
            clock_offset_ms: [3_600_000, 3_600_020],
            inspection: Inspection {
                unix_ms: NOW_S * 1_000,
                disk_bytes: 100 << 30,
                disk_free_bytes: 50 << 30,
                certificate_expires_unix_s: NOW_S + 10 * DAY_S,
                backup_unix_ms: if name == "a" { (NOW_S - DAY_S) * 1_000 } else { 0 },
                ..Inspection::default()
            },
        };
        let services = ["flaredb", "photon-join"].map(|service| NAMES.map(|node| process(service, node)));
        Self {
            processes: services.concat(),
            nodes: NAMES.map(|name| (name.to_owned(), Ok(facts(name)))).into(),
            in_maintenance: None,
            resources: Resources::default(),
        }
    }

    fn facts(&mut self, node: &str) -> &mut NodeFacts {
        self.nodes.get_mut(node).unwrap().as_mut().unwrap()
    }

    fn power_off(&mut self, node: &str) {
        self.nodes.insert(node.to_owned(), Err("refused".to_owned()));
        for row in self.processes.iter_mut().filter(|row| row.node.as_deref() == Some(node)) {
            row.health = Health::NoAnswer;
        }
    }

    /// Adds PrismNET to each node, with a fault on the paths to these peers.
    fn report_paths(&mut self, kind: &str, peers: [&[&str]; 3]) {
        for (node, peers) in NAMES.into_iter().zip(peers) {
            let warnings = Vec::from_iter((!peers.is_empty()).then(|| notice_of(kind, peers)));
            self.processes.push(ProcessRow { warnings, ..process("prismnet", node) });
        }
    }

    fn evaluate(&self) -> Findings {
        let records = self.in_maintenance.map(|node| {
            let problems = vec![warning("maintenance", node, crate::maintenance::IN_MAINTENANCE, "")];
            Ok(RecordFacts { problems, ..RecordFacts::default() })
        });
        evaluate(&Evidence {
            processes: &self.processes,
            roster: &[],
            nodes: &self.nodes,
            records: records.as_ref(),
            resources: &self.resources,
        })
    }

    fn notified(&self) -> Vec<String> {
        let Findings { found, consequences, .. } = self.evaluate();
        found.into_keys().filter(|id| !consequences.contains(id)).collect()
    }

    fn summary(&self) -> String {
        let problems = self.evaluate().into_problems();
        let lines: Vec<_> = problems.iter().map(|found| format!("{} {}", found.severity, found.id)).collect();
        lines.join(", ")
    }
}

fn after(change: impl Fn(&mut NodeFacts)) -> String {
    let mut cloud = Cloud::healthy();
    change(cloud.facts("a"));
    cloud.summary()
}

#[test]
fn faults_are_attributed_to_the_right_node() {
    assert_eq!(after(|_| ()), "");
    assert_eq!(after(|node| node.clock_offset_ms[0] -= 9_000), "", "a slow response is not skew");
    assert_eq!(after(|node| node.clock_offset_ms = [3_605_000; 2]), "warning clock/a");
    assert_eq!(after(|node| node.clock_offset_ms = [0; 2]), "error clock/a");
    assert_eq!(after(|node| node.inspection.disk_free_bytes = 5 << 30), "warning disk/a");
    assert_eq!(after(|node| node.inspection.disk_free_bytes = 0), "error disk/a");
    let expires = |unix_s| after(|node| node.inspection.certificate_expires_unix_s = unix_s);
    assert_eq!(expires(NOW_S + DAY_S), "warning certificate/a");
    assert_eq!(expires(NOW_S - 1), "error certificate/a");
    assert_eq!(after(|node| node.inspection.backup_unix_ms -= 2_000 * DAY_S), "warning backup/cloud");
    assert_eq!(after(|node| node.inspection.backup_unix_ms += 365_000 * DAY_S), "warning backup/cloud");
}

#[test]
fn dead_node_is_one_problem_and_its_checks_are_unknown() {
    let mut cloud = Cloud::healthy();
    cloud.power_off("c");
    assert_eq!(cloud.summary(), "error node/c, error quorum/cloud");
    let unknown = cloud.evaluate().unknown;
    assert!(unknown.contains("node/c") && unknown.contains("flaredb/c") && !unknown.contains("flaredb"));
    cloud.power_off("b");
    cloud.processes[3].health = Health::NotReady;
    assert_eq!(cloud.summary(), "error node/b, error node/c, error quorum/lost");
    assert!(cloud.evaluate().unknown.contains("clock/a"));
}

fn single_node() -> Cloud {
    let mut cloud = Cloud::healthy();
    cloud.nodes.retain(|name, _| name == "a");
    let row = |service| ProcessRow { members: Vec::new(), ..process(service, "a") };
    cloud.processes = ["chainfire", "flaredb", "photon-join"].map(row).into();
    cloud
}

#[test]
fn refused_store_replaces_lost_quorum_and_dead_node() {
    let mut cloud = single_node();
    cloud.processes[0].health = Health::NoAnswer;
    cloud.processes[0].refusal = Some(RefusedStore::new("it is lost", "mount it"));
    assert_eq!(cloud.summary(), "error database/chainfire");
    assert!(cloud.evaluate().into_problems()[0].fix.starts_with("mount it"));

    cloud.processes[1].health = Health::NoAnswer;
    assert_eq!(cloud.summary(), "error database/chainfire, error process/flaredb/a");
    cloud.power_off("a");
    assert_eq!(cloud.summary(), "error database/chainfire");
}

#[test]
fn only_voter_is_not_advised_to_recover() {
    let mut cloud = single_node();
    cloud.processes[0].health = Health::NoAnswer;
    assert_eq!(cloud.summary(), "error quorum/lost, error process/chainfire/a");
    assert!(cloud.evaluate().into_problems()[0].fix.starts_with("start the only voter"));
}

#[test]
fn maintenance_covers_only_its_own_node() {
    let mut cloud = Cloud { in_maintenance: Some("c"), ..Cloud::healthy() };
    cloud.processes[2].health = Health::NotReady;
    assert_eq!(cloud.summary(), "warning maintenance/c");
    cloud.power_off("c");
    assert_eq!(cloud.summary(), "warning maintenance/c");
    assert!(cloud.evaluate().into_problems()[0].message.ends_with("tolerates no further failure"));

    cloud.in_maintenance = Some("b");
    assert_eq!(cloud.summary(), "error node/c, error quorum/cloud, warning maintenance/b");
    cloud.power_off("b");
    assert_eq!(cloud.summary(), "error node/c, error quorum/lost, warning maintenance/b");
}

#[test]
fn dead_node_explains_degraded_objects_but_not_lost_ones() {
    let mut cloud = Cloud::healthy();
    let mut row = process("lightningstor", "a");
    row.notes =
        [("disks".to_owned(), "degraded: disks at lightningstor.c:7202 are unavailable".to_owned())].into();
    let notice = |check: &str| notice_of(check, &[]);
    row.warnings = ["objects-degraded", "objects-lost"].map(notice).into();
    cloud.processes.extend([row, process("lightningstor", "c")]);
    assert!(cloud.summary().contains("disk/lightningstor/a") && cloud.evaluate().consequences.is_empty());

    cloud.power_off("c");

    assert_eq!(cloud.notified(), ["node/c", "objects-lost/lightningstor"]);
}

#[test]
fn stopped_process_sends_one_message() {
    for (service, kind) in [("lightningstor", "objects-degraded"), ("plasmavmc", "failover")] {
        let mut cloud = Cloud::healthy();
        let mut row = process(service, "a");
        row.warnings = vec![notice_of(kind, &[])];
        cloud.processes.extend([row, ProcessRow { health: Health::NoAnswer, ..process(service, "c") }]);
        assert_eq!(cloud.notified(), [format!("process/{service}/c")]);
    }
    let mut cloud = Cloud::healthy();
    cloud.processes[2].health = Health::NoAnswer;
    assert_eq!(cloud.notified(), ["process/flaredb/c"]);
    assert!(cloud.evaluate().found["process/flaredb/c"].problem.message.ends_with("no further failure"));
}

#[test]
fn full_disks_are_not_reported_as_lost_voters() {
    let mut cloud = Cloud::healthy();
    for row in &mut cloud.processes[..2] {
        row.health = Health::NotReady;
        row.unmet = vec!["space".to_owned()];
    }
    assert_eq!(cloud.summary(), "error disk/flaredb/a, error disk/flaredb/b");
}

#[test]
fn store_that_cannot_start_on_a_full_disk_gets_no_recovery_advice() {
    let mut cloud = Cloud::healthy();
    cloud.power_off("c");
    cloud.processes[0].health = Health::NoAnswer;
    cloud.facts("a").inspection.disk_free_bytes = 0;
    let problems = cloud.evaluate().into_problems();
    assert_eq!(problems[0].id, "disk/a");
    assert!(problems.iter().all(|problem| !problem.fix.contains("recover")), "{problems:?}");
}

#[test]
fn notice_about_a_whole_service_is_listed_once() {
    let mut cloud = Cloud::healthy();
    let notice = |check: &str| Warning {
        check: check.to_owned(),
        problem: "p".to_owned(),
        fix: "f".to_owned(),
        action: None,
        peers: Vec::new(),
    };
    for row in &mut cloud.processes[..2] {
        row.warnings = vec![notice("capacity"), notice("new")];
    }
    assert_eq!(cloud.summary(), "warning capacity/flaredb, warning new/flaredb/a, warning new/flaredb/b");
}

#[test]
fn only_a_silent_process_may_need_its_node_started() {
    let fix_for = |row: ProcessRow| {
        let mut cloud = Cloud::healthy();
        cloud.processes.push(row);
        cloud.evaluate().into_problems().remove(0).fix
    };
    let notes = [("uplinks".to_owned(), "degraded: no route".to_owned())].into();
    let degraded = ProcessRow { notes, ..process("prismnet", "a") };
    let silent = ProcessRow { health: Health::NoAnswer, ..process("prismnet", "a") };

    assert_eq!(fix_for(degraded), "on its node: photon logs prismnet");
    assert_eq!(
        fix_for(silent),
        "start its node if that is down; there: photon logs prismnet; if the process hangs, end it with `kill -KILL`, and it restarts"
    );
}

#[test]
fn dead_voter_is_removed_only_after_a_standby_has_joined() {
    let kinds = |problem: &Problem| problem.fixes.iter().map(|fix| fix.kind.clone()).collect::<Vec<_>>();
    let problem_of = |service| {
        let mut cloud = Cloud::healthy();
        cloud.processes.push(ProcessRow { health: Health::NoAnswer, ..process(service, "d") });
        cloud.evaluate().found.remove("node/d").unwrap().problem
    };

    let voter = problem_of("flaredb");
    assert!(voter.fix.ends_with("--join --voter`), and then run: photon node remove d"), "{}", voter.fix);
    assert_eq!(kinds(&voter), ["add_voter", "remove_node"]);
    assert_eq!(voter.fixes[1].arguments["name"], "d");
    assert_eq!(kinds(&problem_of("prismnet")), ["remove_node"]);
}

#[test]
fn missing_disk_is_one_problem() {
    let mut cloud = Cloud::healthy();
    let mut row = process("lightningstor", "a");
    row.notes = ["placement", "disks"].map(|name| (name.to_owned(), "a disk is missing".to_owned())).into();
    row.warnings = vec![notice_of("disk-missing", &[])];
    cloud.processes.push(row);
    assert_eq!(cloud.summary(), "error disk-missing/lightningstor/a");
}

#[test]
fn placement_notices_belong_to_the_service() {
    for (kind, severity) in [
        ("objects-degraded", "warning"),
        ("objects-unprotected", "error"),
        ("storage-full", "error"),
        ("storage-headroom", "warning"),
        ("storage-scheme", "warning"),
    ] {
        let mut cloud = Cloud::healthy();
        let mut row = process("lightningstor", "a");
        row.warnings = vec![notice_of(kind, &[])];
        cloud.processes.push(row);
        assert_eq!(cloud.summary(), format!("{severity} {kind}/lightningstor"));
    }
}

#[test]
fn fault_between_nodes_is_listed_once_at_the_likely_end() {
    let mut cloud = Cloud::healthy();
    cloud.report_paths("large-packets", [&["c"], &["c"], &["a", "b"]]);
    assert_eq!(cloud.summary(), "error large-packets/prismnet/c");

    let mut cloud = Cloud::healthy();
    cloud.report_paths("link", [&["b"], &["a"], &[]]);
    assert_eq!(cloud.summary(), "error link/prismnet/a");

    let mut cloud = Cloud::healthy();
    cloud.report_paths("replica-ports", [&["c"], &["c"], &[]]);
    assert_eq!(cloud.summary(), "error replica-ports/prismnet/c");
}

#[test]
fn packet_loss_stays_one_problem_while_its_paths_are_noticed() {
    let stages: [[&[&str]; 3]; 3] =
        [[&["b"], &[], &[]], [&["b"], &["c"], &[]], [&["b"], &["a", "c"], &["b"]]];
    for peers in stages {
        let mut cloud = Cloud::healthy();
        cloud.report_paths("packet-loss", peers);
        assert_eq!(cloud.summary(), "error packet-loss/prismnet");
    }
}

#[test]
fn silent_node_is_a_cut_only_if_another_reaches_it() {
    let mut cloud = Cloud::healthy();
    cloud.report_paths("link", [&["b"], &[], &[]]);
    assert_eq!(cloud.summary(), "", "it has just returned");

    cloud.power_off("b");
    assert_eq!(cloud.notified(), ["node/b"]);

    cloud.resources.cuts.push(Cut { node: "a".to_owned(), peer: "b".to_owned() });
    assert_eq!(cloud.summary(), "error link/prismnet/a, error quorum/cloud");
    assert_eq!(cloud.notified(), ["link/prismnet/a"]);
}

#[test]
fn node_that_would_not_start_is_one_problem() {
    let mut cloud = Cloud::healthy();
    for row in cloud.processes.iter_mut().filter(|row| row.node.as_deref() == Some("a")) {
        row.warnings.push(notice_of(RESTART, &[]));
    }
    assert_eq!(cloud.summary(), "error restart/a");

    cloud.facts("a").clock_offset_ms = [0; 2];
    assert_eq!(cloud.summary(), "error clock/a");
}
