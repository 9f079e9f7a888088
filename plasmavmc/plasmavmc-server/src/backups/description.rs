//! The description of an instance or a detached volume in a backup. Its field names must stay readable forever.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use photon_records::{declarations::Mark, unix_ms};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    metadata::records::{InstanceRecord, VolumeRecord},
    networks::SavedPort,
};

/// The bits of a volume's ID that guests see as its serial number. The others are its creation time.
const SERIAL_BITS: u32 = 80;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) project: String,
    /// `None` for a detached volume.
    pub(crate) instance: Option<InstanceRecord>,
    /// Whether the instance's image is a kernel, without which it cannot start.
    pub(crate) boots_kernel: bool,
    pub(crate) volumes: BTreeMap<Uuid, VolumeRecord>,
    pub(crate) ports: Vec<SavedPort>,
    /// The project files of the instance and its volumes. `photon restore` adds them from the backup's metadata.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) declared: BTreeMap<Uuid, Mark>,
}

pub(crate) fn serial_number(volume: Uuid) -> u128 {
    volume.as_u128() & ((1 << SERIAL_BITS) - 1)
}

/// Returns a new ID with the serial number of `original`, which may still exist, or be in a node's trash.
pub(crate) fn restored_volume_id(original: Uuid) -> Uuid {
    // Only the time tells copies of one volume apart, so this process never uses a time twice.
    static LAST_UNIX_MS: Mutex<u64> = Mutex::new(0);
    let mut time = LAST_UNIX_MS.lock();
    *time = unix_ms().max(*time + 1);
    if u128::from(*time) == original.as_u128() >> SERIAL_BITS {
        *time += 1;
    }
    Uuid::from_u128(u128::from(*time) << SERIAL_BITS | serial_number(original))
}
