//! The sources of a guest's usage figures: its process, and QEMU's disk counters.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};

use super::{error::HypervisorError, guest::Guest, guest_dir::GuestDir};

/// Bounds on QEMU's reply. A well-behaved QEMU stays below both.
const DISKS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 256;

/// Finds a guest's process without keeping the connection to it open.
#[derive(Debug)]
pub(crate) struct GuestProcess(pub(super) Arc<GuestDir>);

impl GuestProcess {
    /// Returns the ID of the QEMU process, if it is running. Blocking.
    pub(crate) fn pid(&self) -> Option<i32> {
        self.0.guest_pid().ok()?.map(|pid| pid.as_raw_nonzero().get())
    }
}

impl Guest {
    /// Returns the bytes read, bytes written and operations of each disk. Only the guest's own requests count,
    /// not those of backups or replication.
    pub(crate) async fn disk_counters(&self) -> Result<BTreeMap<String, [u64; 3]>, HypervisorError> {
        let reply = self.monitor().call("query-blockstats", json!({})).await?;
        Ok(reply.as_array().into_iter().flatten().filter_map(parse_disk).take(DISKS_MAX).collect())
    }
}

fn parse_disk(entry: &Value) -> Option<(String, [u64; 3])> {
    let device = entry["qdev"].as_str().filter(|name| name.len() <= NAME_BYTES_MAX)?;
    let counter = |name: &str| entry["stats"][name].as_u64();
    let operations = counter("rd_operations")?.checked_add(counter("wr_operations")?)?;
    Some((device.to_owned(), [counter("rd_bytes")?, counter("wr_bytes")?, operations]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_counters_of_guest_devices_are_used() {
        let stats = json!({ "rd_bytes": 1, "wr_bytes": 2, "rd_operations": 3, "wr_operations": 4 });
        assert_eq!(parse_disk(&json!({ "qdev": "a", "stats": stats })), Some(("a".to_owned(), [1, 2, 7])));
        for entry in
            [json!({ "stats": stats }), json!({ "qdev": "a", "stats": { "rd_bytes": -1 } }), json!(7)]
        {
            assert_eq!(parse_disk(&entry), None);
        }
    }
}
