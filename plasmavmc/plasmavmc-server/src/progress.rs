//! Progress reports of long transfers.

/// A callback that receives the bytes transferred so far and the total.
pub(crate) type Progress<'a> = &'a (dyn Fn(u64, u64) + Send + Sync);

pub(crate) fn percent(done: u64, total: u64) -> u8 {
    u8::try_from(done.min(total).saturating_mul(100) / total.max(1)).unwrap_or(100)
}
