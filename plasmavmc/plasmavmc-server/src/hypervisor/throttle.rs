//! Limits a guest's disk I/O.
//!
//! The limits apply to the devices, above the block graph, so they do not slow replication, moves or backups.

use serde::Deserialize;
use serde_json::json;

use super::{Guest, HypervisorError, monitor::Monitor, qemu_json};
use crate::io_limits::IoLimits;

/// The throttle group in which all disks of a guest share the limits.
const GROUP: &str = "guest";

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
    iops: u64,
    bps: u64,
}

impl Guest {
    /// Applies limits to all disks that the guest has now.
    pub(crate) async fn limit_io(&self, limits: IoLimits) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let desired = Throttle { iops: limits.iops.into(), bps: u64::from(limits.mib_per_s) << 20 };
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
        let mut throttles = self.block_devices().await?.into_iter().filter_map(|device| device.inserted);
        Ok(throttles.any(|throttle| throttle.iops > 0 || throttle.bps > 0))
    }

    async fn block_devices(&self) -> Result<Vec<BlockDevice>, HypervisorError> {
        Ok(serde_json::from_value(self.call("query-block", json!({})).await?)?)
    }
}
