//! The interface of a store under test: startup, leadership, membership, workload and invariants. Network,
//! nemesis, history, checks and report are shared.

use std::{fmt::Debug, process::ExitStatus, time::Duration};

use anyhow::{Result, bail};
use tokio::sync::watch;

use super::{
    cluster::{Cluster, DiskKind, Member, RunDirs},
    history::Recorder,
    nemesis::{Fault, Nemesis, Proof, fault_name},
    services::MetadataBackend,
    verdict::Verdict,
};
use crate::wait::wait_for;

const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// A replicated store under test.
pub(super) trait Subject: Debug + Sized {
    /// The store's workload.
    type Load: Load<Self>;

    /// The arguments of `cargo xtask e2e` that select this store.
    const NAME: &'static str;
    /// The supported faults.
    const FAULTS: &'static [Fault];
    /// A log file on each node's disk to preserve when a run fails.
    const ON_DISK_LOG: Option<&'static str>;

    /// Whether `status` is a clean exit after SIGTERM.
    fn is_clean_exit(status: ExitStatus) -> bool {
        status.success()
    }

    /// Creates the files shared by all nodes, such as certificates.
    fn new(dirs: &RunDirs, disks: DiskKind) -> Result<Self>;

    /// Prepares a node and returns its command line. If `members` is empty, the node joins an existing
    /// cluster.
    fn prepare(&self, dirs: &RunDirs, node: Member, members: &[Member]) -> Result<Vec<String>>;

    /// The store as a metadata backend, or `None` if services are not tested on it.
    fn metadata_backend(&self) -> Option<MetadataBackend>;

    /// Prepares a new cluster for the workload.
    async fn initialize(cluster: &Cluster<Self>) -> Result<()>;

    /// Returns the node's reasons for not being ready, or an empty string if it is ready.
    async fn readiness_problems(&self, slot: usize) -> Result<String>;

    /// Returns the Raft status of the node in `slot`.
    async fn replica_status(&self, slot: usize) -> Result<ReplicaReport>;

    /// Sends a linearizable read to the node in `slot` only.
    async fn read(cluster: &Cluster<Self>, slot: usize, timeout: Duration) -> Result<()>;

    /// Attempts a write, and returns the error message if it is rejected for lack of space. The write must
    /// have no effect if there is space.
    async fn probe_no_space(cluster: &Cluster<Self>, timeout: Duration) -> Option<String>;

    /// Returns a node's Unix time in milliseconds, or `None` if the store does not report it.
    async fn clock_ms(cluster: &Cluster<Self>, slot: usize) -> Result<Option<u64>>;

    /// Returns the number of snapshots that a node has installed since it started, or `None` if the store
    /// does not report it.
    async fn installed_snapshots(cluster: &Cluster<Self>, slot: usize) -> Result<Option<u64>>;

    /// Requests a leadership transfer to the node in `slot`. The caller checks the result.
    async fn transfer_leadership(cluster: &Cluster<Self>, slot: usize) -> Result<()>;

    /// Starts a node in a spare slot, adds it as a learner and returns its ID.
    async fn add_learner(cluster: &mut Cluster<Self>, slot: usize) -> Result<u64>;

    /// Promotes a learner to voter.
    async fn promote(cluster: &Cluster<Self>, id: u64) -> Result<()>;

    /// Removes a member.
    async fn remove(cluster: &Cluster<Self>, id: u64) -> Result<()>;

    /// Returns the voters' IDs.
    async fn voters(cluster: &Cluster<Self>) -> Result<Vec<u64>>;

    /// Injects a fault that is specific to this store.
    async fn inject(_nemesis: &mut Nemesis<Self>, fault: Fault) -> Result<Proof> {
        bail!("{} does not support the fault {}", Self::NAME, fault_name(fault))
    }

    /// Stops the clients, waits for the replicas to converge, and checks their data against the history. The
    /// history is saved in the run's directory.
    async fn verify(nemesis: &mut Nemesis<Self>) -> Result<Verdict>;
}

/// A node's report of its Raft state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplicaReport {
    pub(super) role: Role,
    pub(super) term: u64,
    pub(super) last_log_index: u64,
    /// The last entry removed from the log, or `None` if the store does not report it.
    pub(super) purged_index: Option<u64>,
    /// The commit index known to this node.
    pub(super) committed_index: u64,
    pub(super) applied_index: u64,
}

/// A replica's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    /// A follower or a learner.
    Follower,
    /// Any other role, such as candidate.
    Other,
}

/// The running clients.
pub(super) trait Load<S: Subject>: Debug + Sized {
    /// Starts the clients.
    fn start(cluster: &Cluster<S>, seed: u64) -> Result<Self>;

    fn recorder(&self) -> &Recorder;

    /// Sets the slots that reads are sent to.
    fn set_members(&self, members: Vec<usize>);

    /// Connects `count` clients to the node in `slot`. Each sends one read when `start_signal` becomes true.
    ///
    /// They connect in advance, because data on an open connection reaches even a suspended process.
    async fn prepare_reads(
        &mut self,
        cluster: &Cluster<S>,
        slot: usize,
        count: u32,
        read_timeout: Duration,
        start_signal: &watch::Receiver<bool>,
    ) -> Result<()>;

    /// Waits until a write sent after `since_ms` is acknowledged, and returns the time since `since_ms`.
    async fn wait_for_new_write(&self, since_ms: u64) -> Result<Duration> {
        let recorder = self.recorder();
        let has_new_write = async || (recorder.acknowledged_call_ms() > since_ms).then_some(());
        wait_for("an acknowledged write", PROGRESS_TIMEOUT, has_new_write).await?;
        Ok(Duration::from_millis(recorder.now_ms().saturating_sub(since_ms)))
    }

    /// Waits until `requests` more requests have succeeded.
    async fn wait_for_requests(&self, requests: u64) -> Result<()> {
        let target = self.recorder().completed_count() + requests;
        let has_progressed = async || (self.recorder().completed_count() >= target).then_some(());
        wait_for("more answered requests", PROGRESS_TIMEOUT, has_progressed).await
    }
}
