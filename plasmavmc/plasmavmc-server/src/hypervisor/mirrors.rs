//! Synchronous disk mirroring to a second node. Writes are acknowledged once both nodes have them, and reads
//! are local.
//!
//! A replica is synchronized while the guest runs. If the replica fails, writes fail too, and QEMU pauses the
//! guest before it sees the error. The guest can resume once the replica is detached. A disk's block graph is
//! changed only while the guest is paused, by way of a barrier node that fails all I/O, so no write is lost
//! if this process crashes midway.

use std::{collections::BTreeMap, net::TcpStream, ops::Range, time::Duration};

use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{
    backup_view::ViewNode,
    commands::{AddNode, AddObject, QueryBlockNodes, Reopen},
    error::HypervisorError,
    guest::Guest,
    guest_dir::create_key_dir,
    monitor::Monitor,
    qemu_json::{self, BlockRole},
    qmp::{
        AddFd, AddfdInfo, BlockJobCancel, BlockdevDel, BlockdevMirror, Cont, Getfd, JobDismiss, JobInfo,
        JobStatus, ObjectDel, QueryJobs, QueryStatus, RemoveFd, Stop, XBlockdevChange,
    },
};

/// How long a mirror job may take to finish after it is cancelled or completed.
const JOB_FINISH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a new mirror job may take to zero the replica and to scan which blocks of the disk are allocated.
const JOB_START_TIMEOUT: Duration = Duration::from_secs(600);
/// These versions of QEMU can miss a write that completes during that scan. Commit 167ef239fbdc fixed it.
const VERSIONS_WITH_UNSAFE_SCAN: Range<(u32, u32)> = (8, 1)..(11, 0);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The replica's child name in the quorum node.
const REPLICA_CHILD: &str = "children.1";

/// The state of a disk's replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MirrorState {
    /// There is no replica, and the guest writes only to the local file.
    Unmirrored,
    /// A full copy or a catch-up is in progress, with the percentage done.
    Syncing(u8),
    /// All blocks have been sent, and new writes are forwarded.
    Synced,
    /// Writes are acknowledged only after both nodes have them.
    Active,
    /// The replica has failed, or a change was interrupted. QEMU pauses the guest on its next write.
    Failed,
}

/// A connection to a replica's NBD export, and its pre-shared key.
#[derive(Debug)]
pub(crate) struct MirrorTarget {
    pub(crate) connection: TcpStream,
    pub(crate) key: String,
}

impl Guest {
    /// Returns the mirror state of each writable disk.
    pub(crate) async fn mirror_states(&self) -> Result<BTreeMap<Uuid, MirrorState>, HypervisorError> {
        let writable = self.spec().disks.iter().filter(|disk| disk.is_writable_volume());
        let disks: Vec<Uuid> = writable.map(|disk| disk.id).collect();
        self.monitor().mirror_states(&disks).await
    }

    /// Returns the remote port of a disk's replica. For an adopted guest, those of all its replicas.
    pub(crate) fn replica_ports(&self, disk: Uuid) -> Vec<u16> {
        self.monitor().replica_sockets().ports(&BlockRole::Replica.name(disk))
    }

    /// Waits until a replica fails.
    pub(crate) async fn wait_for_mirror_failure(&self) {
        self.monitor().wait_for_mirror_failure().await;
    }

    /// Starts a full copy to a replica while the guest runs.
    pub(crate) async fn start_mirror_sync(
        &self,
        disk: Uuid,
        target: MirrorTarget,
    ) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        self.open_replica(disk, target).await?;
        self.monitor().start_mirror_job(disk).await
    }

    /// Starts sending the blocks that a replica with this sync ID lacks, while the guest runs.
    pub(crate) async fn start_catch_up(
        &self,
        disk: Uuid,
        sync_id: Uuid,
        target: MirrorTarget,
        second_connection: TcpStream,
    ) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        self.open_replica(disk, target).await?;
        // This node marks the replica as incomplete, so it must exist before the quorum does.
        monitor.add_replica_node(disk, BlockRole::CatchUp, second_connection).await?;
        let was_running = monitor.pause_if_running().await?;
        let result = monitor.switch_backend(disk, BlockRole::Quorum).await;
        monitor.resume_if(was_running).await?;
        result?;
        monitor.start_catch_up_job(disk, sync_id).await
    }

    /// Switches a disk to synchronous mirroring, pausing the guest for a few milliseconds. Either the replica
    /// must be [`MirrorState::Synced`], or `target` must be a replica that is already identical.
    pub(crate) async fn activate_mirror(
        &self,
        disk: Uuid,
        target: Option<MirrorTarget>,
    ) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        if target.is_none() && monitor.has_node(&BlockRole::CatchUp.name(disk)).await? {
            return monitor.finish_catch_up(disk).await;
        }
        let was_running = monitor.pause_if_running().await?;
        let activation = async {
            match target {
                Some(target) => self.open_replica(disk, target).await?,
                None => monitor.complete_mirror_job(disk).await?,
            }
            monitor.switch_backend(disk, BlockRole::Quorum).await
        };
        let result = activation.await;
        if result.is_err() {
            monitor.remove_replica(disk).await?;
        }
        monitor.resume_if(was_running).await?;
        result
    }

    /// Detaches a disk's replica. The records must already show it as out of sync. A guest that was paused by
    /// the replica's failure stays paused.
    pub(crate) async fn detach_mirror(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        let was_running = monitor.pause_if_running().await?;
        monitor.remove_replica(disk).await?;
        monitor.resume_if(was_running).await
    }

    /// Pauses the guest, and detaches those of these disks' replicas that are active, once they have all writes.
    /// Returns those disks and whether the guest was running. The guest must not resume until each replica is
    /// attached again or recorded as out of sync.
    pub(crate) async fn pause_and_release_mirrors(
        &self,
        disks: &[Uuid],
    ) -> Result<(Vec<Uuid>, bool), HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        let was_running = monitor.pause_if_running().await?;
        let mut released = Vec::new();
        for (disk, state) in monitor.mirror_states(disks).await? {
            // A failed flush leaves the replica attached, in the failed state.
            if state == MirrorState::Active && monitor.flush_replica(disk, BlockRole::Replica).await.is_ok() {
                monitor.remove_replica(disk).await?;
                released.push(disk);
            }
        }
        Ok((released, was_running))
    }

    /// Temporarily removes mirroring, for QEMU operations that need a plain file. If there is a replica,
    /// the guest stays paused until [`Self::restore_mirrors`]. Returns those disks and whether the guest must
    /// be resumed.
    pub(super) async fn suspend_mirrors(&self) -> Result<(Vec<Uuid>, bool), HypervisorError> {
        let states = self.mirror_states().await?;
        let has_replica = states.values().any(|state| *state != MirrorState::Unmirrored);
        let was_running = has_replica && self.monitor().pause_if_running().await?;
        let mut active = Vec::new();
        for (disk, state) in states {
            match state {
                MirrorState::Syncing(_) | MirrorState::Synced => self.monitor().remove_replica(disk).await?,
                MirrorState::Active => active.push(disk),
                MirrorState::Unmirrored | MirrorState::Failed => {}
            }
        }
        for disk in &active {
            self.monitor().switch_backend(*disk, BlockRole::Local).await?;
        }
        Ok((active, was_running))
    }

    pub(super) async fn restore_mirrors(
        &self,
        (active, was_running): (Vec<Uuid>, bool),
    ) -> Result<(), HypervisorError> {
        for disk in active {
            self.monitor().switch_backend(disk, BlockRole::Quorum).await?;
        }
        self.monitor().resume_if(was_running).await
    }

    /// Adds the NBD block node for a disk's replica.
    async fn open_replica(&self, disk: Uuid, target: MirrorTarget) -> Result<(), HypervisorError> {
        let monitor = self.monitor();
        // Clean up after any earlier attempt.
        monitor.cancel_mirror_job(disk).await?;
        monitor.close_replica(disk).await?;
        let key = create_key_dir(self.dir().path(), &target.key)?;
        let AddfdInfo { fd, fdset_id } = monitor.execute_with_fd(AddFd {}, key).await?;
        let added = monitor.execute(AddObject(qemu_json::psk_credentials(disk, fd))).await;
        // QEMU has read the key by now.
        monitor.execute(RemoveFd { fdset_id }).await?;
        added?;
        monitor.add_replica_node(disk, BlockRole::Replica, target.connection).await
    }
}

impl Monitor {
    pub(super) async fn mirror_states(
        &self,
        disks: &[Uuid],
    ) -> Result<BTreeMap<Uuid, MirrorState>, HypervisorError> {
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        let jobs = self.execute(QueryJobs {}).await?;
        let state_of = |disk: Uuid| {
            let has = |role: BlockRole| nodes.iter().any(|node| node.name == role.name(disk));
            if has(BlockRole::Barrier) || has(BlockRole::Null) || self.has_replica_failed(disk) {
                return MirrorState::Failed;
            }
            match jobs.iter().find(|job| job.id == qemu_json::job_name(disk)) {
                Some(job) => job_state(job, has(BlockRole::CatchUp)),
                None if has(BlockRole::CatchUp) => MirrorState::Failed,
                None if has(BlockRole::Quorum) => MirrorState::Active,
                None if has(BlockRole::Replica) => MirrorState::Failed,
                None => MirrorState::Unmirrored,
            }
        };
        Ok(disks.iter().map(|disk| (*disk, state_of(*disk))).collect())
    }

    pub(super) async fn wait_for_mirror_failure(&self) {
        let mut failed = self.failed_nodes();
        // The channel closes only when the monitor is gone.
        drop(failed.wait_for(|failed| failed.iter().any(|node| BlockRole::is_remote(node))).await);
    }

    pub(super) fn has_replica_failed(&self, disk: Uuid) -> bool {
        let failed = self.failed_nodes();
        BlockRole::REMOTE.iter().any(|role| failed.borrow().contains(&role.name(disk)))
    }

    async fn has_node(&self, name: &str) -> Result<bool, HypervisorError> {
        Ok(self.execute(QueryBlockNodes::all()).await?.iter().any(|node| node.name == name))
    }

    async fn add_replica_node(
        &self,
        disk: Uuid,
        role: BlockRole,
        connection: TcpStream,
    ) -> Result<(), HypervisorError> {
        self.replica_sockets().add(connection.try_clone()?, [role.name(disk)].into());
        self.execute_with_fd(Getfd { fdname: role.name(disk) }, connection.into()).await?;
        self.execute(AddNode(qemu_json::replica_node(disk, role))).await.map(drop)
    }

    /// Removes a replica in any state. The guest must be paused.
    async fn remove_replica(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.cancel_mirror_job(disk).await?;
        self.replace_replica_with_null(disk).await?;
        self.switch_backend(disk, BlockRole::Local).await?;
        self.close_replica(disk).await
    }

    /// Routes a disk's local I/O through the node `local`. The guest must be paused. An active replica and a full
    /// copy continue, but a catch-up is cancelled.
    pub(super) async fn set_local_child(&self, disk: Uuid, local: &str) -> Result<(), HypervisorError> {
        match self.mirror_states(&[disk]).await?.remove(&disk) {
            Some(MirrorState::Active) => return self.rebuild_graph(disk, BlockRole::Quorum, local).await,
            Some(MirrorState::Failed) => {
                return Err(HypervisorError::Mirror("it is disconnected".to_owned()));
            }
            _ => {}
        }
        if self.has_node(&BlockRole::CatchUp.name(disk)).await? {
            self.remove_replica(disk).await?;
        }
        self.execute(Reopen::with_options(qemu_json::top_node(disk, local))).await.map(drop)
    }

    /// Pauses the vCPUs and returns whether they were running.
    pub(super) async fn pause_if_running(&self) -> Result<bool, HypervisorError> {
        let status = self.execute(QueryStatus {}).await?;
        if status.running {
            self.execute(Stop {}).await?;
        }
        Ok(status.running)
    }

    pub(super) async fn resume_if(&self, was_running: bool) -> Result<(), HypervisorError> {
        if was_running {
            self.execute(Cont {}).await?;
        }
        Ok(())
    }

    /// Puts the local file or the quorum under a disk's top node, and deletes any previous quorum. The guest
    /// must be paused.
    async fn switch_backend(&self, disk: Uuid, backend: BlockRole) -> Result<(), HypervisorError> {
        // A backup must see every write.
        let filter = ViewNode::Filter.name(disk);
        let local = if self.has_node(&filter).await? { filter } else { BlockRole::Local.name(disk) };
        self.rebuild_graph(disk, backend, &local).await
    }

    async fn rebuild_graph(
        &self,
        disk: Uuid,
        backend: BlockRole,
        local: &str,
    ) -> Result<(), HypervisorError> {
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        let top = qemu_json::node_name(disk);
        let has = |part: BlockRole| nodes.iter().any(|node| node.name == part.name(disk));
        let bytes = nodes.iter().find(|node| node.name == top).map_or(0, |node| node.bytes());
        if !has(BlockRole::Barrier) {
            self.execute(AddNode(qemu_json::barrier_node(disk, bytes))).await?;
        }
        self.execute(Reopen::with_options(qemu_json::top_node(disk, &BlockRole::Barrier.name(disk)))).await?;
        if has(BlockRole::Quorum) {
            self.execute(BlockdevDel { node_name: BlockRole::Quorum.name(disk) }).await?;
        }
        let child = if backend == BlockRole::Quorum {
            self.execute(AddNode(qemu_json::quorum_node(disk, local))).await?;
            backend.name(disk)
        } else {
            local.to_owned()
        };
        self.execute(Reopen::with_options(qemu_json::top_node(disk, &child))).await?;
        self.execute(BlockdevDel { node_name: BlockRole::Barrier.name(disk) }).await?;
        Ok(())
    }

    /// Replaces a possibly failed replica with a null node, because a backend can only be switched if it can
    /// be flushed.
    async fn replace_replica_with_null(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        let Some(quorum) = nodes.iter().find(|node| node.name == BlockRole::Quorum.name(disk)) else {
            return Ok(());
        };
        let change = |node: Option<BlockRole>, child: Option<&str>| XBlockdevChange {
            parent: BlockRole::Quorum.name(disk),
            node: node.map(|part| part.name(disk)),
            child: child.map(str::to_owned),
        };
        // Ignore errors, because an earlier attempt may have done any of these steps. A real failure surfaces
        // at the flush.
        drop(self.execute(AddNode(qemu_json::null_node(disk, quorum.bytes()))).await);
        drop(self.execute(change(Some(BlockRole::Null), None)).await);
        drop(self.execute(change(None, Some(REPLICA_CHILD))).await);
        Ok(())
    }

    /// Starts a full copy that misses none of the guest's writes.
    pub(super) async fn start_mirror_job(&self, disk: Uuid) -> Result<(), HypervisorError> {
        if !VERSIONS_WITH_UNSAFE_SCAN.contains(&self.qemu_version().await?) {
            return self.execute(mirror_job(disk)).await.map(drop);
        }
        // A job zeroes the replica before it scans, which is slow the first time. Do that while the guest runs.
        self.start_and_scan(disk).await?;
        self.cancel_mirror_job(disk).await?;
        let was_running = self.pause_if_running().await?;
        let result = self.start_and_scan(disk).await;
        self.resume_if(was_running).await?;
        result
    }

    /// Starts a mirror job, and cancels it unless its scan finishes.
    async fn start_and_scan(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.execute(mirror_job(disk)).await?;
        let result = self.wait_for_scan(disk).await;
        if result.is_err() {
            self.cancel_mirror_job(disk).await?;
        }
        result
    }

    /// Waits until a new mirror job has scanned the disk. Only then does it report an amount of work.
    async fn wait_for_scan(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let id = qemu_json::job_name(disk);
        let is_scanning = |job: &JobInfo| {
            job.id == id
                && job.total_progress == 0
                && matches!(job_state(job, false), MirrorState::Syncing(_))
        };
        let start = Instant::now();
        while self.execute(QueryJobs {}).await?.iter().any(is_scanning) {
            if start.elapsed() >= JOB_START_TIMEOUT {
                let reason = format!("scanning the disk took more than {} s", JOB_START_TIMEOUT.as_secs());
                return Err(HypervisorError::Mirror(reason));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Completes a synchronized mirror job while the guest is paused. On return, all data is durable on the
    /// replica's node.
    async fn complete_mirror_job(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.execute(BlockJobCancel { device: qemu_json::job_name(disk), force: false }).await?;
        let error = self.dismiss_mirror_job(disk).await?;
        error.map_or(Ok(()), |reason| Err(HypervisorError::Mirror(reason)))
    }

    /// Cancels a disk's mirror job, if it has one.
    pub(super) async fn cancel_mirror_job(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let device = qemu_json::job_name(disk);
        if self.execute(QueryJobs {}).await?.iter().any(|job| job.id == device) {
            // The job may already have finished.
            drop(self.execute(BlockJobCancel { device, force: true }).await);
            self.dismiss_mirror_job(disk).await?;
        }
        Ok(())
    }

    /// Waits for a mirror job to conclude and dismisses it. Returns the job's error, if any.
    pub(super) async fn dismiss_mirror_job(&self, disk: Uuid) -> Result<Option<String>, HypervisorError> {
        let id = qemu_json::job_name(disk);
        let start = Instant::now();
        while start.elapsed() < JOB_FINISH_TIMEOUT {
            let jobs = self.execute(QueryJobs {}).await?;
            let Some(job) = jobs.into_iter().find(|job| job.id == id) else { return Ok(None) };
            if job.status == JobStatus::Concluded {
                self.execute(JobDismiss { id }).await?;
                return Ok(job.error);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(HypervisorError::MonitorTimeout(JOB_FINISH_TIMEOUT))
    }

    /// Deletes a replica's block nodes, which must no longer be in use.
    async fn close_replica(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        for node_name in [BlockRole::Replica, BlockRole::CatchUp, BlockRole::Null].map(|part| part.name(disk))
        {
            if nodes.iter().any(|node| node.name == node_name) {
                self.execute(BlockdevDel { node_name }).await?;
            }
        }
        self.delete_replica_key(disk).await
    }

    /// Deletes a replica's TLS credentials and sockets, and clears its failure flags.
    pub(super) async fn delete_replica_key(&self, disk: Uuid) -> Result<(), HypervisorError> {
        for node in BlockRole::REMOTE.map(|role| role.name(disk)) {
            self.replica_sockets().remove(&node);
            self.clear_failure(&node);
        }
        match self.execute(ObjectDel { id: qemu_json::key_name(disk) }).await {
            // QEMU rejects the command if the object does not exist.
            Ok(_) | Err(HypervisorError::CommandFailed(..)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn mirror_job(disk: Uuid) -> BlockdevMirror {
    BlockdevMirror {
        job_id: qemu_json::job_name(disk),
        device: qemu_json::node_name(disk),
        target: BlockRole::Replica.name(disk),
        sync: "full",
        copy_mode: "write-blocking",
        on_target_error: "report",
        auto_dismiss: false,
    }
}

fn job_state(job: &JobInfo, is_catch_up: bool) -> MirrorState {
    match job.status {
        _ if job.error.is_some() => MirrorState::Failed,
        JobStatus::Concluded if !is_catch_up => MirrorState::Failed,
        JobStatus::Concluded | JobStatus::Ready | JobStatus::Standby => MirrorState::Synced,
        _ => MirrorState::Syncing(percent(job.current_progress, job.total_progress)),
    }
}

fn percent(done: i64, total: i64) -> u8 {
    let percent = done.max(0).saturating_mul(100) / total.max(1);
    u8::try_from(percent.min(100)).unwrap_or(100)
}
