//! Runs Debian's etcd as the store under test, to validate the harness and to compare ChainFire with it.

use std::{os::unix::process::ExitStatusExt as _, process::ExitStatus};

use anyhow::Result;
use chainfire_proto::etcdserverpb::Member as EtcdMember;
use nix::sys::signal::Signal;

use super::{Program, V3};
use crate::faults::{
    cluster::{Cluster, MEMBERS, Member, Plan, RunDirs},
    nemesis::Fault,
    network::{End, address},
};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// Upstream etcd. The clock fault does not apply, because Go reads the clock without libc, which defeats
/// `LD_PRELOAD`. The full-disk faults do not apply, because etcd is documented to exit then.
#[derive(Debug)]
pub(in crate::faults) struct Etcd;

impl Program for Etcd {
    const NAME: &'static str = "chainfire --peer etcd";
    const FAULTS: &'static [Fault] = &[
        Fault::KillLeader,
        Fault::KillAny,
        Fault::KillAll,
        Fault::PauseLeader,
        Fault::IsolateLeader,
        Fault::OneWay,
        Fault::Loss,
        Fault::SlowDisk,
        Fault::RollingRestart,
        Fault::Membership,
    ];
    const ON_DISK_LOG: Option<&'static str> = None;

    /// etcd re-raises SIGTERM after it has closed its files.
    fn is_clean_exit(status: ExitStatus) -> bool {
        status.success() || status.signal() == Some(Signal::SIGTERM as i32)
    }

    fn new(_dirs: &RunDirs) -> Result<Self> {
        Ok(Self)
    }

    fn prepare(&self, dirs: &RunDirs, node: Member, members: &[Member]) -> Result<Vec<String>> {
        let cluster: Vec<_> = members
            .iter()
            .map(|member| format!("{}={}", node_name(member.id), Self::peer_url(member.slot)))
            .collect();
        // The initial members bootstrap the cluster. Later nodes are added to it before they start.
        let state = if node.id <= u64::try_from(MEMBERS)? { "new" } else { "existing" };
        let client = Self::url(node.slot);
        let peer = Self::peer_url(node.slot);
        let data_dir = dirs.disk(node.slot).join(format!("etcd-{}", node.id)).display().to_string();
        #[rustfmt::skip]
        let command = [
            "etcd", "--name", &node_name(node.id), "--data-dir", &data_dir,
            "--listen-client-urls", &client, "--advertise-client-urls", &client,
            "--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer,
            "--initial-cluster", &cluster.join(","), "--initial-cluster-state", state,
            // The defaults are progress every ten minutes and a log that would hold a whole run.
            "--experimental-watch-progress-notify-interval", "500ms", "--snapshot-count", "200",
            "--logger", "zap", "--log-level", "info",
        ];
        Ok(command.into_iter().map(str::to_owned).collect())
    }

    fn plan(&self) -> Option<&Plan> {
        None
    }

    fn installed_snapshots(_cluster: &Cluster<V3<Self>>, _slot: usize) -> Result<Option<u64>> {
        Ok(None)
    }

    fn url(slot: usize) -> String {
        format!("http://{}:{CLIENT_PORT}", address(End::Node(slot)))
    }

    fn peer_url(slot: usize) -> String {
        format!("http://{}:{PEER_PORT}", address(End::Node(slot)))
    }

    fn new_node_id(_member: &EtcdMember, next: u64) -> u64 {
        next
    }

    fn is_node(member: &EtcdMember, id: u64) -> bool {
        member.name == node_name(id)
    }
}

fn node_name(id: u64) -> String {
    format!("n{id}")
}
