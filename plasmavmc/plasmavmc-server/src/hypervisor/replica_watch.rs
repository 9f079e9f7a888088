//! A guest's background task for its replicas: it reports lost connections, and takes checkpoints.
//!
//! A checkpoint keeps the next catch-up small, and reveals any request that is stuck. It briefly holds up the
//! guest's I/O, so slow disks get fewer checkpoints.

use std::{
    collections::BTreeSet,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use photon_runtime::errors::chain;
use serde_json::json;
use tokio::{sync::Mutex, time::sleep};
use uuid::Uuid;

use super::{
    commands::QueryBlockNodes,
    error::HypervisorError,
    mirrors::MirrorState,
    monitor::Monitor,
    qemu_json::{self, BlockRole},
    qmp::{JobStatus, QomList, QueryJobs, QueryStatus, Transaction},
    replica_sockets::SAMPLE_INTERVAL,
};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// While the guest writes, the interval is this many times the duration of the previous checkpoint.
const INTERVAL_FACTOR: u32 = 50;
/// After this long without a reply, the guest has stopped writing or is stuck. A checkpoint then costs little.
const QUIET_TIME: Duration = Duration::from_millis(500);

impl Monitor {
    /// Makes replicas reconnect whose sockets could not be adopted, because their requests have no deadline.
    pub(super) async fn fail_unwatched_replicas(&self, error: &io::Error) -> Result<(), HypervisorError> {
        for node in self.execute(QueryBlockNodes::all()).await? {
            if BlockRole::is_remote(&node.name) {
                tracing::warn!(%error, "cannot adopt a replica's connection, which needs CAP_SYS_PTRACE; reconnecting");
                self.report_failure(node.name);
            }
        }
        Ok(())
    }

    /// Runs until the guest exits.
    pub(super) async fn watch_replicas(self, device_lock: Arc<Mutex<()>>) {
        tokio::select! {
            () = self.inspect_periodically(&device_lock) => {}
            () = self.wait_until_closed() => self.replica_sockets().clear(),
        }
    }

    async fn inspect_periodically(&self, device_lock: &Mutex<()>) {
        let sockets = self.replica_sockets();
        let mut interval = INTERVAL_MIN;
        let mut inspected_at = Instant::now();
        let mut received_bytes = 0;
        let mut is_throttled = false;
        // The time of the latest reply that no checkpoint covers.
        let mut replied_at: Option<Instant> = None;
        loop {
            sockets.until_used().await;
            sleep(SAMPLE_INTERVAL).await;
            let now = Instant::now();
            if std::mem::replace(&mut received_bytes, sockets.received_bytes()) != received_bytes {
                replied_at = Some(now);
            }
            // Draining lets queued requests bypass the limits on disk I/O.
            let is_due = match replied_at.filter(|_| !is_throttled) {
                Some(replied_at) => now - inspected_at >= interval || now - replied_at >= QUIET_TIME,
                None => now - inspected_at >= INTERVAL_MAX,
            };
            let disconnected = sockets.disconnected_nodes();
            if !is_due && disconnected.is_empty() && sockets.silence() < QUIET_TIME {
                continue;
            }
            // Any command can wait behind one that drains the disks.
            sockets.begin_drain();
            let result = self.inspect(&disconnected, device_lock).await;
            is_throttled = self.is_throttled().await.unwrap_or(is_throttled);
            sockets.end_drain();
            match result {
                Ok(false) => continue,
                Ok(true) => interval = (now.elapsed() * INTERVAL_FACTOR).clamp(INTERVAL_MIN, INTERVAL_MAX),
                Err(HypervisorError::Exited) => {}
                Err(error) => tracing::warn!(error = %chain(&error), "cannot check a guest's replicas"),
            }
            inspected_at = Instant::now();
            received_bytes = sockets.received_bytes();
            replied_at = None;
        }
    }

    /// Returns whether all earlier requests are known to have finished.
    async fn inspect(
        &self,
        disconnected: &BTreeSet<String>,
        device_lock: &Mutex<()>,
    ) -> Result<bool, HypervisorError> {
        let sockets = self.replica_sockets();
        let nodes = self.execute(QueryBlockNodes::all()).await?;
        if !disconnected.is_empty() {
            // QEMU also closes a connection when it deletes the node or exits, and neither is a failure.
            sockets.remove_disconnected(disconnected, |name| {
                if nodes.iter().any(|node| node.name == *name) {
                    tracing::info!(node = name, "the connection to a replica was closed");
                    self.report_failure(name.clone());
                }
            });
            return Ok(false);
        }
        for job in self.execute(QueryJobs {}).await? {
            // A full copy ends with a flush, which can be long. A write by the guest would add to the total.
            let is_all_sent = job.total_progress > 0 && job.current_progress == job.total_progress;
            if let Some(disk) =
                qemu_json::job_disk(&job.id).filter(|_| is_all_sent && job.status == JobStatus::Running)
            {
                sockets.extend_deadline(&BlockRole::Replica.name(disk));
                return Ok(false);
            }
        }
        if sockets.silence() > SAMPLE_INTERVAL * 2 {
            // The deadline is running already, and draining would only block the monitor.
            return Ok(false);
        }
        // Unlike its block nodes, a replica's key is named after the whole ID of the disk.
        let objects = self.execute(QomList { path: "/objects".to_owned() }).await?;
        let disks: Vec<Uuid> =
            objects.iter().filter_map(|object| qemu_json::key_disk(&object.name)).collect();
        if !self.try_checkpoints(&disks, device_lock).await? {
            // Even an empty transaction drains all disks.
            self.execute(Transaction { actions: Vec::new() }).await?;
        }
        Ok(true)
    }

    /// Takes a checkpoint of each active replica. Returns false if there is none, or the guest is being changed.
    async fn try_checkpoints(
        &self,
        disks: &[Uuid],
        device_lock: &Mutex<()>,
    ) -> Result<bool, HypervisorError> {
        let Ok(_guard) = device_lock.try_lock() else { return Ok(false) };
        // A migration can deactivate the disks at any moment.
        let migration = self.call("query-migrate", json!({})).await?;
        let is_migrating =
            !matches!(migration["status"].as_str(), None | Some("completed" | "failed" | "cancelled"));
        if is_migrating || !self.execute(QueryStatus {}).await?.running {
            return Ok(false);
        }
        let mut states = self.mirror_states(disks).await?;
        states.retain(|_, state| *state == MirrorState::Active);
        for disk in states.keys() {
            self.checkpoint(*disk).await?;
        }
        Ok(!states.is_empty())
    }
}
