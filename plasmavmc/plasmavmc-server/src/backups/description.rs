//! The description of an instance or a detached volume in a backup of the whole cloud. Its field names must
//! stay readable forever.

use std::collections::BTreeMap;

use photon_records::unix_ms;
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
}

pub(crate) fn serial_number(volume: Uuid) -> u128 {
    volume.as_u128() & ((1 << SERIAL_BITS) - 1)
}

/// Returns a new ID with the serial number of `original`, which may still exist, or be in a node's trash.
/// `index` tells apart the disks of one instance, which may include a restored copy of another.
pub(crate) fn restored_volume_id(original: Uuid, index: usize) -> Uuid {
    let mut time = u128::from(unix_ms()) + 2 * index as u128;
    if time == original.as_u128() >> SERIAL_BITS {
        time += 1;
    }
    Uuid::from_u128(time << SERIAL_BITS | serial_number(original))
}
