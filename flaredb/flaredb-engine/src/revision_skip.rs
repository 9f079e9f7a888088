//! The command that skips revisions after a node without peers has lost the end of its log.
//!
//! Clients may have seen the revisions of the lost writes, so those must never be reused. The command's first
//! byte is invalid protobuf, so a release that does not support it stops instead of diverging.

use bytes::Bytes;
use flaredb_proto::v1::NamespaceMode;

use crate::{EngineError, NamespaceInfo, Transaction, counters::Counters};

const SKIP_MARKER: u8 = 1;
/// More revisions than a log holds, and far fewer than a restore or a migration skips.
const GAP_MIN: u64 = 1 << 25;

/// Encodes the command. The gap varies with the time, in case an earlier skip was itself among the lost
/// entries.
pub fn command(unix_time_s: u64) -> Bytes {
    let gap = GAP_MIN + ((unix_time_s % (1 << 12)) << 13);
    [&[SKIP_MARKER][..], &gap.to_be_bytes()].concat().into()
}

/// The number of revisions that an encoded command skips; `None` for any other command.
pub fn gap(command: &[u8]) -> Option<u64> {
    command.strip_prefix(&[SKIP_MARKER])?.try_into().ok().map(u64::from_be_bytes)
}

/// Advances FlareDB's Strong namespaces and compacts their history, so that watchers reload.
pub(crate) fn apply(transaction: &mut Transaction<'_>, gap: u64) -> Result<(), EngineError> {
    let namespaces: Vec<NamespaceInfo> = transaction.batch.table.iter().cloned().collect();
    let mut counters = Counters::read(&transaction.batch, transaction.region)?;
    // A lost entry may have created a namespace, which starts after the revisions of all deleted ones.
    let highest = namespaces.iter().map(|info| info.revision).fold(counters.revision, u64::max);
    let revision = highest.saturating_add(gap);
    counters.revision = revision;
    counters.write(&mut transaction.batch, transaction.region);
    // A namespace that is migrating in keeps the revisions of its source.
    for info in namespaces
        .into_iter()
        .filter(|info| info.mode == NamespaceMode::Strong && info.blocking_move().is_none())
    {
        transaction.skip_to(info.id, revision);
        transaction.compact(&NamespaceInfo { revision, ..info }, revision)?;
    }
    Ok(())
}
