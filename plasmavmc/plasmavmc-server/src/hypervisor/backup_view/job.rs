//! The QEMU job that sends one disk of a view to this process.
//!
//! QEMU is the NBD client here. Its own NBD server is not an option: in version 7.2, it aborts the guest
//! when a client disconnects from a disk with an I/O thread.

use std::{io, time::Duration};

use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{BITMAP_GRANULARITY, BackupView, ViewNode, bitmap_name, receiver::receive};
use crate::{
    backups::Chunk,
    hypervisor::{
        commands::{AddNode, QueryBlockNodes},
        error::HypervisorError,
        monitor::Monitor,
        qemu_json::BlockRole,
        qmp::{JobDismiss, JobInfo, JobStatus, QueryJobs},
    },
    volumes::CHUNK_BYTES,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(20);
/// The view's copy of the base's bitmap.
const CHANGES: &str = "changes";
/// The unit in which the filter saves old data.
const CLUSTER_BYTES: usize = 64 << 10;

impl BackupView {
    /// Sends a disk's chunks in any order: those that changed since `base`, or else all.
    pub(crate) async fn read(
        &self,
        disk: Uuid,
        size_bytes: u64,
        base: Option<Uuid>,
        chunks: mpsc::Sender<Chunk>,
    ) -> Result<(), HypervisorError> {
        let monitor = self.guest.monitor();
        let guard = self.guest.lock_devices().await;
        let nodes = monitor.execute(QueryBlockNodes::all()).await?;
        let is_open = nodes.iter().any(|node| node.name == ViewNode::View.name(disk));
        if !is_open || self.guest.backup_view_owner()? != Some(self.id) {
            return Err(view_closed());
        }
        // A separate task keeps answering QEMU while this one waits for the monitor.
        let mut receiver = JoinSet::new();
        let socket = monitor.socket(&ViewNode::Target.name(disk)).await?;
        receiver.spawn(receive(socket, size_bytes, self.is_ordered && base.is_none(), chunks.clone()));
        monitor
            .start_backup_job(disk, base.map(|base| bitmap_name(base, &self.target)), self.is_ordered)
            .await?;
        drop(guard);

        let job = loop {
            let job = monitor.backup_job(disk).await?.ok_or_else(view_closed)?;
            if job.status == JobStatus::Concluded {
                break job;
            }
            if let Some(result) = receiver.try_join_next() {
                result.map_err(io::Error::from)?.map_err(read_error)?;
                return Err(view_closed());
            }
            if job.status == JobStatus::Paused && chunks.capacity() > 0 {
                // This fails if QEMU has paused the job for a reason of its own.
                drop(monitor.call("job-resume", json!({ "id": job.id })).await);
            }
            sleep(POLL_INTERVAL).await;
        };
        if let Some(error) = job.error {
            return Err(HypervisorError::Backup(error));
        }
        let guard = self.guest.lock_devices().await;
        monitor.remove_backup_job(disk).await?;
        drop(guard);
        let result = receiver.join_next().await.ok_or_else(view_closed)?;
        let received_bytes = result.map_err(io::Error::from)?.map_err(read_error)?;
        if base.is_none() && received_bytes != size_bytes {
            return Err(HypervisorError::Backup(format!("QEMU sent {received_bytes} of {size_bytes} bytes")));
        }
        Ok(())
    }
}

impl Monitor {
    async fn start_backup_job(
        &self,
        disk: Uuid,
        bitmap: Option<String>,
        is_ordered: bool,
    ) -> Result<(), HypervisorError> {
        let view = ViewNode::View.name(disk);
        let target = ViewNode::Target.name(disk);
        let server = json!({ "type": "fd", "str": target });
        self.execute(AddNode(json!({ "driver": "nbd", "node-name": target, "server": server }))).await?;
        let mut request_limits = self.request_limits().await?;
        // The receiver sorts a full read, but cannot know which chunks an incremental one still lacks.
        if is_ordered && bitmap.is_some() {
            request_limits["max-workers"] = 1.into();
        }
        let mut job = json!({
            "job-id": job_name(disk),
            "device": view,
            "target": target,
            "sync": "full",
            "on-target-error": "enospc",
            "auto-dismiss": false,
            "x-perf": request_limits,
        });
        if let Some(name) = bitmap {
            let copy =
                json!({ "node": view, "name": CHANGES, "granularity": BITMAP_GRANULARITY, "disabled": true });
            self.call("block-dirty-bitmap-add", copy).await?;
            let source = json!({ "node": BlockRole::Local.name(disk), "name": name });
            let merge = json!({ "node": view, "target": CHANGES, "bitmaps": [source] });
            self.call("block-dirty-bitmap-merge", merge).await?;
            job["sync"] = "bitmap".into();
            job["bitmap"] = CHANGES.into();
            job["bitmap-mode"] = "never".into();
        }
        self.call("blockdev-backup", job).await.map(drop)
    }

    /// Returns the size and number of a job's concurrent requests.
    async fn request_limits(&self) -> Result<Value, HypervisorError> {
        let version = self.call("query-version", json!({})).await?;
        // In QEMU 7.2, a view returns the guest's current data if a request starts in a saved cluster and
        // continues into an unsaved one. Version 10 is the first on which larger requests are tested.
        Ok(if version["qemu"]["major"].as_u64() >= Some(10) {
            json!({ "max-chunk": CHUNK_BYTES, "max-workers": 4 })
        } else {
            json!({ "max-chunk": CLUSTER_BYTES, "max-workers": 16 })
        })
    }

    async fn backup_job(&self, disk: Uuid) -> Result<Option<JobInfo>, HypervisorError> {
        Ok(self.execute(QueryJobs {}).await?.into_iter().find(|job| job.id == job_name(disk)))
    }

    /// Cancels a disk's job unless it has finished, and disconnects its target.
    pub(super) async fn remove_backup_job(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let remove = async {
            while let Some(job) = self.backup_job(disk).await? {
                if job.status == JobStatus::Concluded {
                    return self.execute(JobDismiss { id: job.id }).await.map(drop);
                }
                // The job may have just finished.
                drop(self.call("job-cancel", json!({ "id": job.id })).await);
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let result = timeout(CANCEL_TIMEOUT, remove).await;
        result.map_err(|_elapsed| HypervisorError::MonitorTimeout(CANCEL_TIMEOUT))??;
        self.delete_view_node(disk, ViewNode::Target).await
    }
}

fn job_name(disk: Uuid) -> String {
    format!("backup-{disk}")
}

fn view_closed() -> HypervisorError {
    HypervisorError::Backup("another operation needed the disk".to_owned())
}

fn read_error(error: io::Error) -> HypervisorError {
    HypervisorError::Backup(error.to_string())
}
