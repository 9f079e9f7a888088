//! Runs ChainFire as the store under test.

use anyhow::{Context as _, Result};
use chainfire_proto::etcdserverpb::Member as EtcdMember;

use super::{Program, V3};
use crate::faults::{
    cluster::{Cluster, MEMBERS, Member, Plan, RunDirs, url},
    nemesis::Fault,
    network::{End, address},
};

const CLIENT_PORT: u16 = 2379;
/// The metrics endpoint, which is reachable only inside the node's namespace.
const METRICS: &str = "http://127.0.0.1:7401/metrics";
const SNAPSHOTS_METRIC: &str = "chainfire_raft_snapshots_installed_total ";
/// Keeps a short Raft log, so that brief outages require a snapshot.
const STORAGE: &str =
    "[storage]\nlog_entries_kept = 200\ncheckpoint_interval_ms = 1000\naudit_interval_ms = 5000\n";

/// ChainFire with plaintext client ports, because TLS is not under test here.
#[derive(Debug)]
pub(in crate::faults) struct Chainfire {
    plan: Plan,
}

impl Program for Chainfire {
    const NAME: &'static str = "chainfire";
    const FAULTS: &'static [Fault] = &[
        Fault::KillLeader,
        Fault::KillAny,
        Fault::KillAll,
        Fault::PauseLeader,
        Fault::IsolateLeader,
        Fault::OneWay,
        Fault::Loss,
        Fault::DiskFullOne,
        Fault::DiskFullAll,
        Fault::SyncError,
        Fault::SlowDisk,
        Fault::TornTail,
        Fault::LostTail,
        Fault::Blackout,
        Fault::Clock,
        Fault::RollingRestart,
        Fault::SnapshotCatchUp,
        Fault::Membership,
    ];
    const ON_DISK_LOG: Option<&'static str> = Some("node/state/LOG");

    fn new(dirs: &RunDirs) -> Result<Self> {
        Ok(Self { plan: Plan::new(dirs, "chainfire", extra_config)? })
    }

    fn prepare(&self, _dirs: &RunDirs, node: Member, members: &[Member]) -> Result<Vec<String>> {
        // A node that joins later discovers its peers once the leader knows about it.
        let is_initial_member = node.id <= u64::try_from(MEMBERS)?;
        self.plan.prepare(node, if is_initial_member { members } else { &[] })
    }

    fn plan(&self) -> Option<&Plan> {
        Some(&self.plan)
    }

    fn installed_snapshots(cluster: &Cluster<V3<Self>>, slot: usize) -> Result<Option<u64>> {
        let metrics = cluster.output_in(slot, &["curl", "--silent", "--fail", METRICS])?;
        let line = metrics.lines().find_map(|line| line.strip_prefix(SNAPSHOTS_METRIC));
        Ok(Some(line.context("the snapshot counter is missing")?.trim().parse()?))
    }

    fn url(slot: usize) -> String {
        format!("http://{}:{CLIENT_PORT}", address(End::Node(slot)))
    }

    fn peer_url(slot: usize) -> String {
        url(slot)
    }

    fn new_node_id(member: &EtcdMember, _next: u64) -> u64 {
        member.id
    }

    fn is_node(member: &EtcdMember, id: u64) -> bool {
        member.id == id
    }
}

fn extra_config(node: Member) -> String {
    let host = address(End::Node(node.slot));
    format!("[client]\nlisten = \"{host}:{CLIENT_PORT}\"\ntls = \"off\"\n\n{STORAGE}")
}
