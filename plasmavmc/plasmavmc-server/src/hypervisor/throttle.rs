//! Limits a guest's disk I/O.
//!
//! The limits apply to the devices, above the block graph, so they do not slow replication, moves or backups.
//! QEMU 7.2 aborts when it resumes such a device in an I/O thread. Older versions therefore use the throttle
//! filter at the top of each disk's graph, which also counts discards and the reads of a full copy.

use serde::Deserialize;
use serde_json::json;

use super::{Guest, HypervisorError, monitor::Monitor, qemu_json};
use crate::io_limits::IoLimits;

/// The throttle group in which all disks of a guest share the limits.
const GROUP: &str = "guest";
/// The first version without the `AioContext` lock, whose misuse causes the abort.
const DEVICE_LIMITS_VERSION: (u32, u32) = (9, 0);

/// An entry in the response to `query-block`.
#[derive(Debug, Deserialize)]
struct BlockDevice {
    /// The device's ID or QOM path.
    #[serde(default)]
    qdev: String,
    inserted: Option<Throttle>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
struct Throttle {
    #[serde(alias = "iops-total")]
    iops: u64,
    #[serde(alias = "bps-total")]
    bps: u64,
}

impl Guest {
    /// Applies limits to all disks that the guest has now.
    pub(crate) async fn limit_io(&self, limits: IoLimits) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let desired = Throttle { iops: limits.iops.into(), bps: u64::from(limits.mib_per_s) << 20 };
        if !self.monitor().can_limit_devices().await? {
            let value = json!({ "iops-total": desired.iops, "bps-total": desired.bps });
            let arguments = json!({ "path": filter_group(), "property": "limits", "value": value });
            return self.monitor().call("qom-set", arguments).await.map(drop);
        }
        for device in self.monitor().block_devices().await? {
            let is_disk =
                self.spec().disks.iter().any(|disk| device.qdev.contains(&qemu_json::disk_name(disk.id)));
            if !is_disk || device.inserted == Some(desired) {
                continue;
            }
            let arguments = json!({
                "id": device.qdev,
                "group": GROUP,
                "iops": desired.iops,
                "iops_rd": 0,
                "iops_wr": 0,
                "bps": desired.bps,
                "bps_rd": 0,
                "bps_wr": 0,
            });
            self.monitor().call("block_set_io_throttle", arguments).await?;
        }
        Ok(())
    }
}

impl Monitor {
    /// Whether any disk has a limit. Draining such a disk lets all of its queued requests through.
    pub(super) async fn is_throttled(&self) -> Result<bool, HypervisorError> {
        let is_limited = |throttle: Throttle| throttle.iops > 0 || throttle.bps > 0;
        if self.can_limit_devices().await? {
            return Ok(self
                .block_devices()
                .await?
                .iter()
                .any(|device| device.inserted.is_some_and(is_limited)));
        }
        let limits = self.call("qom-get", json!({ "path": filter_group(), "property": "limits" })).await?;
        Ok(is_limited(serde_json::from_value(limits)?))
    }

    async fn can_limit_devices(&self) -> Result<bool, HypervisorError> {
        Ok(self.qemu_version().await? >= DEVICE_LIMITS_VERSION)
    }

    async fn block_devices(&self) -> Result<Vec<BlockDevice>, HypervisorError> {
        Ok(serde_json::from_value(self.call("query-block", json!({})).await?)?)
    }
}

fn filter_group() -> String {
    format!("/objects/{}", qemu_json::UNLIMITED)
}
