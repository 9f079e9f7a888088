//! Deprecated aliases for released names.

use std::io;

use crate::{Admission, Disk, DiskUsage, GaugeGuard, Metrics};

/// Former name of [`crate::audit::AuditsHandler`].
#[deprecated(note = "use `AuditsHandler`")]
pub use crate::audit::AuditsHandler as Answers;

/// Former name of [`crate::BackgroundTasks`].
#[deprecated(note = "use `BackgroundTasks`")]
pub use crate::BackgroundTasks as Beside;

/// Former name of [`crate::SpaceError`].
#[deprecated(note = "use `SpaceError`")]
pub use crate::SpaceError as Closed;

/// Former name of [`crate::FreeSpace`].
#[deprecated(note = "use `FreeSpace`")]
pub use crate::FreeSpace as Room;

/// Former name of [`GaugeGuard`].
#[deprecated(note = "use `GaugeGuard`")]
pub type Counted = GaugeGuard;

/// Former name of [`DiskUsage`].
#[deprecated(note = "use `DiskUsage`")]
pub type Free = DiskUsage;

impl Admission {
    /// Former name of [`Self::in_flight`].
    #[deprecated(note = "use `in_flight`")]
    pub fn under_way(&self) -> u32 {
        self.in_flight()
    }
}

impl Disk {
    /// Former name of [`Self::usage`].
    #[deprecated(note = "use `usage`")]
    pub fn look(&self) -> io::Result<DiskUsage> {
        self.usage()
    }
}

impl Metrics {
    /// Former name of [`Self::refused_as_busy`].
    #[deprecated(note = "use `refused_as_busy`")]
    pub fn refused_for_number(&self) {
        self.refused_as_busy();
    }
}
