//! Validates requested limits on disk I/O.

use super::{InvalidField, in_range};
use crate::io_limits::{IO_LIMIT_MAX, IoLimits};

/// Applies the requested limits to the current ones.
pub(crate) fn merge_io_limits(
    iops: Option<u32>,
    mib_per_s: Option<u32>,
    current: IoLimits,
) -> Result<IoLimits, InvalidField> {
    Ok(IoLimits {
        iops: in_range("disk_iops", iops.unwrap_or(current.iops), 0..=IO_LIMIT_MAX)?,
        mib_per_s: in_range("disk_mibps", mib_per_s.unwrap_or(current.mib_per_s), 0..=IO_LIMIT_MAX)?,
    })
}
