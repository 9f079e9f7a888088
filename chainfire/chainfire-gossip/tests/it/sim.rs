//! Checks the protocol's guarantees on simulated clusters, over many seeds.

mod act;
mod detector;
mod net;
mod node;
mod report;
mod world;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use act::Action;
use net::Block;
use photon_testkit::cases;
use report::{Report, p99};
use world::{GENERATION, Plan, World};

/// Runs one simulation per seed, in parallel. Returns the reports in seed order.
fn simulate(seeds: u64, plan: impl Fn(u64) -> Plan + Sync) -> Vec<Report> {
    let next = AtomicU64::new(0);
    let run = || {
        let mut reports = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds {
                return reports;
            }
            reports.push((seed, World::new(seed, plan(seed)).run()));
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut reports = thread::scope(|scope| {
        let threads = (0..cores).map(|_| scope.spawn(run)).collect::<Vec<_>>();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    reports.sort_by_key(|(seed, _)| *seed);
    reports.into_iter().map(|(_, report)| report).collect()
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// A plan without stalls or scripted faults.
fn baseline_plan(nodes: usize, loss_percent: u32, length: Duration) -> Plan {
    Plan { nodes, stalling: 0, loss_percent, script: vec![], length }
}

/// 64 nodes of which 16 stall over and over, 5 % loss, and three that die.
fn stress_plan(_seed: u64) -> Plan {
    Plan {
        nodes: 64,
        stalling: 16,
        loss_percent: 5,
        script: [10, 14, 18].map(|at| (secs(at), Action::Kill)).to_vec(),
        length: secs(24),
    }
}

#[test]
fn detection_is_fast_and_accurate_while_a_quarter_of_nodes_stall() {
    let reports = simulate(cases(6, 100), stress_plan);
    for (seed, report) in reports.iter().enumerate() {
        assert_eq!(report.wrongly_marked, [], "seed {seed}");
        assert_eq!((report.kills.len(), report.malformed, report.swim_errors), (3, 0, 0), "seed {seed}");
        assert!(report.replayed > 0, "seed {seed}: no replay was detected");
        assert_eq!(report.budget_violations, 0, "seed {seed}: more than half of a service was down");
    }
    let detection_p99 =
        p99(reports.iter().flat_map(|report| report.kills.iter().map(|kill| kill.known_after)));
    let verdict_p99 =
        p99(reports.iter().flat_map(|report| report.kills.iter().map(|kill| kill.marked_after)));
    println!("{}", report::summary(&reports));
    assert!(reports.iter().all(|report| report.stall_hints > 0), "stalls must cause failure hints");
    assert!(
        reports.iter().flat_map(|report| &report.kills).all(|kill| kill.known_after < secs(6)),
        "every node must detect each failure"
    );
    assert!(detection_p99 <= Duration::from_millis(3500), "known to all after {detection_p99:?} at p99");
    assert!(verdict_p99 <= secs(4), "marked after {verdict_p99:?} at p99");
}

#[test]
fn five_nodes_detect_failure_within_two_seconds() {
    let plan = |_| Plan { script: vec![(secs(6), Action::Kill)], ..baseline_plan(5, 1, secs(12)) };
    let reports = simulate(300, plan);
    let detection_p99 =
        p99(reports.iter().flat_map(|report| report.kills.iter().map(|kill| kill.known_after)));
    println!("{}", report::summary(&reports));
    assert!(detection_p99 <= secs(2), "known to all after {detection_p99:?} at p99");
    assert!(reports.iter().all(|report| report.wrongly_marked.is_empty()));
}

#[test]
fn node_with_blocked_gossip_is_not_marked_failed() {
    let plan = |_| Plan {
        script: vec![(secs(6), Action::Block(Some(Block::Gossip(3))))],
        ..baseline_plan(8, 1, secs(20))
    };
    for (seed, report) in simulate(cases(4, 20), plan).iter().enumerate() {
        assert!(report.wrong_hints >= 7, "seed {seed}: gossip must report the node failed");
        assert_eq!(report.wrongly_marked, [], "seed {seed}");
    }
}

#[test]
fn tcp_fallback_prevents_hints_when_udp_is_blocked() {
    let plan = |_| Plan {
        script: vec![(secs(6), Action::Block(Some(Block::Datagrams(3))))],
        ..baseline_plan(8, 0, secs(20))
    };
    for (seed, report) in simulate(cases(4, 20), plan).iter().enumerate() {
        assert_eq!((report.wrong_hints, report.missing_members), (0, 0), "seed {seed}");
    }
}

#[test]
fn cluster_converges_after_partition_heals() {
    for first in [1, 3] {
        let partition = Action::Block(Some(Block::Split(first)));
        let heal = Action::Block(None);
        let plan = |_| Plan {
            script: vec![(secs(6), partition), (secs(20), heal)],
            ..baseline_plan(8, 1, secs(30))
        };
        for (seed, report) in simulate(cases(4, 20), plan).iter().enumerate() {
            assert!(report.wrong_hints > 0, "seed {seed}: there was no partition");
            assert_eq!(
                (report.missing_members, report.missing_metadata),
                (0, 0),
                "seed {seed}, {first} partitioned"
            );
        }
    }
}

#[test]
fn restarted_node_rejoins_even_with_older_generation() {
    for generation in [1, GENERATION, GENERATION + 1] {
        let restart = Action::Restart { node: 3, generation };
        let plan = |_| Plan { script: vec![(secs(6), restart)], ..baseline_plan(8, 1, secs(12)) };
        for (seed, report) in simulate(cases(4, 20), plan).iter().enumerate() {
            assert_eq!(
                (report.missing_members, report.missing_metadata),
                (0, 0),
                "seed {seed}, generation {generation}"
            );
        }
    }
}

#[test]
fn graceful_leave_reaches_all_nodes_without_failure_hints() {
    let plan = |_| Plan { script: vec![(secs(6), Action::Leave(3))], ..baseline_plan(16, 5, secs(10)) };
    for (seed, report) in simulate(cases(10, 50), plan).iter().enumerate() {
        assert_eq!((report.missed_leaves, report.hints_after_leave), (0, 0), "seed {seed}");
    }
}

#[test]
fn all_nodes_join_with_20_percent_packet_loss() {
    let plan = |_| Plan { script: vec![(secs(10), Action::Rename(3))], ..baseline_plan(64, 20, secs(15)) };
    for (seed, report) in simulate(cases(4, 20), plan).iter().enumerate() {
        assert_eq!(report.missing_members, 0, "seed {seed}: pairs of nodes that do not know each other");
        assert_eq!(report.missing_metadata, 0, "seed {seed}: missing metadata");
    }
}

#[test]
fn same_seed_gives_the_same_trace() {
    let plan = |seed| Plan { nodes: cases(16, 64), stalling: cases(4, 16), ..stress_plan(seed) };
    let traces = simulate(4, plan);
    let trace_for_seed = |seed| World::new(seed, plan(0)).run().trace;
    let first = trace_for_seed(0);
    let again = trace_for_seed(0);
    let other = trace_for_seed(1);
    assert_eq!(first, again);
    assert_ne!(first, other);
    assert_eq!(traces[0].trace, first, "threads make no difference");
}
