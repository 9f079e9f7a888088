//! The tasks that PlasmaVMC stores for other services. Their serialized form must stay readable.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A task in PrismNET or object storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cleanup {
    /// Deletes or releases the ports that were taken for an instance, except those that it has.
    UnusedPorts { instance: Uuid },
    /// Tells PrismNET the instance's current name.
    PortHolders { instance: Uuid },
    /// Deletes an image's objects and uploads, unless the image has a record.
    ImageData { image: Uuid },
}

impl photon_records::CleanupTask for Cleanup {}
