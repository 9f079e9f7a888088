//! A request for a new boot disk.

use photon_records::declarations::Mark;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::FirstBootRecord;

/// What an instance gets together with its new boot disk. Until then, its record describes the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RebuildRecord {
    pub image: Uuid,
    /// The ID of the new disk, which has no record yet. It holds the reference to the image.
    pub volume: Uuid,
    pub first_boot: FirstBootRecord,
    /// What a project file has declared for the new disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
}

impl RebuildRecord {
    pub fn new(image: Uuid, volume: Uuid, first_boot: FirstBootRecord, mark: Option<Mark>) -> Self {
        Self { image, volume, first_boot, mark }
    }
}
