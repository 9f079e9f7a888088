//! The health of a volume's copy, according to the report of the node that has it.

use uuid::Uuid;

use super::POOL_FULL;
use crate::{
    metadata::records::{HostRecord, PoolRecord, VolumeRecord},
    spec::pool_name,
};

/// Why a copy of a volume cannot take a guest's writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CopyFault {
    /// Names the pool and the node.
    pub(crate) reason: String,
    /// Whether the data can still be read.
    pub(crate) is_readable: bool,
    /// Whether the fault has lasted too long to wait for.
    pub(crate) is_lasting: bool,
}

impl CopyFault {
    /// Whether the copy's data must be presumed lost.
    pub(crate) fn is_fatal(&self) -> bool {
        self.is_lasting && !self.is_readable
    }
}

fn report<'a>(host: &'a HostRecord, pool: &str) -> Option<&'a PoolRecord> {
    if pool.is_empty() { host.default_pool.as_ref() } else { host.pools.get(pool) }
}

/// Returns the fault that all copies in a node's pool have.
pub(crate) fn pool_fault(node: &str, host: &HostRecord, pool: &str) -> Option<CopyFault> {
    let (problem, is_lasting) = match report(host, pool) {
        Some(report) => (report.problem.as_deref()?, report.has_failed),
        // An older node does not report on its data directory.
        None if pool.is_empty() => return None,
        None => ("is not configured", false),
    };
    let reason = format!("storage pool {} on {node} {problem}", pool_name(pool));
    Some(CopyFault { reason, is_readable: problem == POOL_FULL, is_lasting })
}

/// Whether a working drive of the node lacks a volume's file.
pub(crate) fn has_lost_file(host: &HostRecord, id: Uuid, volume: &VolumeRecord) -> bool {
    host.rehearsal.missing_volumes.contains(&id)
        || report(host, &volume.pool).is_some_and(|report| report.lost_volumes.contains(&id))
}

/// Returns the fault of a node's existing copy of a volume.
pub(crate) fn copy_fault(
    node: &str,
    host: &HostRecord,
    id: Uuid,
    volume: &VolumeRecord,
) -> Option<CopyFault> {
    if report(host, &volume.pool).is_some_and(|report| report.lost_volumes.contains(&id)) {
        let reason = format!("storage pool {} on {node} has lost a disk's file", pool_name(&volume.pool));
        return Some(CopyFault { reason, is_readable: false, is_lasting: true });
    }
    if host.rehearsal.missing_volumes.contains(&id) {
        let reason = format!("a disk's file is missing on {node}");
        return Some(CopyFault { reason, is_readable: false, is_lasting: true });
    }
    pool_fault(node, host, &volume.pool)
}
