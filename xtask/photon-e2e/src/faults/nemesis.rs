//! Fault injection. Each fault is applied to a cluster under load, proved to have taken effect (by an exit
//! status, a packet drop counter or the free space on a disk), and healed. The cluster must then recover.

mod clock;
mod crash;
mod disk;
mod lag;
mod links;
mod membership;
mod pause;
mod sync;
mod tail;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use rand::{RngExt as _, rngs::StdRng};

pub(super) use self::{lag::CATCH_UP_TIMEOUT, links::isolation_rules, membership::MEMBERSHIP_TIMEOUT};
use super::{
    cluster::Cluster,
    history::Recorder,
    services::Services,
    subject::{Load as _, Subject},
};

/// The number of requests that must succeed between two faults.
const REQUESTS_BETWEEN: u64 = 40;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Fault {
    /// Kill the leader with SIGKILL.
    KillLeader,
    /// Kill a random node with SIGKILL.
    KillAny,
    /// Kill all nodes with SIGKILL.
    KillAll,
    /// Suspend the leader with SIGSTOP and resume it after it has been deposed.
    PauseLeader,
    /// Partition the leader from its peers, and sometimes also from the clients.
    IsolateLeader,
    /// Packets pass in one direction only.
    OneWay,
    /// One packet in five is lost.
    Loss,
    /// Fill one node's disk.
    DiskFullOne,
    /// Fill all disks.
    DiskFullAll,
    /// Make syncs fail with EIO.
    SyncError,
    /// Delay syncs.
    SlowDisk,
    /// A power cut in the middle of a write to the log.
    TornTail,
    /// A power cut that loses the unsynced end of the log.
    LostTail,
    /// A power cut on all nodes that loses all unsynced log writes.
    Blackout,
    /// A wall clock jumps by an hour, forward or back.
    Clock,
    /// Restart the nodes one at a time.
    RollingRestart,
    /// Partition a follower until it needs a snapshot to catch up.
    SnapshotCatchUp,
    /// A node from another cluster tries to join.
    ForeignNode,
    /// Two processes use the same node ID.
    TwinNode,
    /// Add and promote a node, and remove another.
    Membership,
    /// Like `membership`, but partition the new node and check that it is not promoted before it has caught
    /// up.
    LaggingLearner,
    /// Partition a follower while clients read an Eventual namespace from it.
    EventualCut,
}

/// A fault's name on the command line.
pub(super) fn fault_name(fault: Fault) -> String {
    fault.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Evidence that a fault took effect, and its consequences.
#[derive(Clone, Debug)]
pub(super) struct Proof {
    pub(super) evidence: String,
    /// The effect on clients.
    pub(super) effect: String,
}

/// Injects faults into a cluster under load.
#[derive(Debug)]
pub(super) struct Nemesis<S: Subject> {
    pub(super) cluster: Cluster<S>,
    pub(super) load: S::Load,
    /// The services that store their metadata in the cluster.
    pub(super) services: Services,
    pub(super) rng: StdRng,
    /// Whether faults may last longer than their minimum duration.
    pub(super) allows_long_faults: bool,
}

impl<S: Subject> Nemesis<S> {
    /// Crashes one service process, injects and heals `fault`, and waits for recovery. Fails if the fault had
    /// no effect or the cluster does not recover.
    pub(super) async fn inject(&mut self, fault: Fault) -> Result<Proof> {
        // The service process must restart while the store is degraded.
        self.services.crash_oldest_processes()?;
        self.disrupt_and_recover(async |nemesis| nemesis.dispatch(fault).await).await
    }

    /// Runs `disrupt`, then waits until every node is ready and clients are served again.
    async fn disrupt_and_recover<T>(
        &mut self,
        disrupt: impl AsyncFnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let since_ms = self.now_ms();
        let result = disrupt(self).await;
        let ready = self.cluster.ready().await;
        self.load.recorder().record_fault(since_ms);
        let result = result?;
        ready.context("not every node was ready again")?;
        let healed_ms = self.now_ms();
        self.load.wait_for_new_write(healed_ms).await.context("writes did not resume")?;
        self.load.wait_for_requests(REQUESTS_BETWEEN).await?;
        self.services.wait_for_progress().await?;
        Ok(result)
    }

    /// Kills the leader and returns the time until a write sent after its death is acknowledged.
    pub(super) async fn measure_failover(&mut self) -> Result<Duration> {
        self.disrupt_and_recover(async |nemesis| nemesis.kill_leader().await)
            .await
            .map(|(_, failover_time)| failover_time)
    }

    async fn dispatch(&mut self, fault: Fault) -> Result<Proof> {
        match fault {
            Fault::KillLeader => self.kill_leader().await.map(|(proof, _)| proof),
            Fault::KillAny => self.kill_any().await,
            Fault::KillAll => self.kill_all().await,
            Fault::PauseLeader => self.pause_leader().await,
            Fault::IsolateLeader => self.isolate_leader().await,
            Fault::OneWay => self.one_way().await,
            Fault::Loss => self.loss().await,
            Fault::DiskFullOne => self.disk_full_one().await,
            Fault::DiskFullAll => self.disk_full_all().await,
            Fault::SyncError => self.sync_error().await,
            Fault::SlowDisk => self.slow_disk().await,
            Fault::TornTail => self.torn_tail().await,
            Fault::LostTail => self.lost_tail().await,
            Fault::Blackout => self.blackout().await,
            Fault::Clock => self.shift_clock().await,
            Fault::RollingRestart => self.rolling_restart().await,
            Fault::SnapshotCatchUp => self.snapshot_catch_up().await,
            Fault::Membership => self.membership().await,
            Fault::ForeignNode | Fault::TwinNode | Fault::LaggingLearner | Fault::EventualCut => {
                S::inject(self, fault).await
            }
        }
    }

    pub(super) fn recorder(&self) -> &Recorder {
        self.load.recorder()
    }

    /// Milliseconds since the start of the run.
    pub(super) fn now_ms(&self) -> u64 {
        self.load.recorder().now_ms()
    }

    fn random_member(&mut self) -> Result<usize> {
        let members = self.cluster.members();
        members.get(self.rng.random_range(0..members.len())).copied().context("there are no nodes")
    }

    /// Returns the slots of a random follower and of the leader.
    pub(super) async fn random_follower(&mut self) -> Result<(usize, usize)> {
        let (leader, _) = self.cluster.leader().await?;
        let followers: Vec<_> = self.others(leader);
        let follower = followers.get(self.rng.random_range(0..followers.len()));
        Ok((*follower.context("there are no followers")?, leader))
    }

    /// All member slots except `slot`.
    pub(super) fn others(&self, slot: usize) -> Vec<usize> {
        self.cluster.members().into_iter().filter(|&other| other != slot).collect()
    }

    /// A node's name for the report.
    pub(super) fn name(&self, slot: usize) -> String {
        self.cluster.id(slot).map_or_else(|_spare| format!("slot {slot}"), |id| format!("node {id}"))
    }

    /// Keeps the current fault in place for `duration`.
    pub(super) async fn hold(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// Returns a random duration in the range, or the shortest unless long faults are allowed.
    fn fault_duration(&mut self, shortest_ms: u64, longest_ms: u64) -> Duration {
        let longest_ms = if self.allows_long_faults { longest_ms } else { shortest_ms };
        Duration::from_millis(self.rng.random_range(shortest_ms..=longest_ms))
    }
}
