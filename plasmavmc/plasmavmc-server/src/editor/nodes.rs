//! Operator settings of nodes.

use metadata_store::Version;

use super::{Change, EditError, transaction::Transaction};
use crate::metadata::{
    keys,
    records::{CordonRecord, HostRecord, ReservedRecord},
};

/// Closes a node to new instances, or reopens it if `is_cancelled` is set.
#[derive(Debug)]
pub(crate) struct CordonNode {
    pub(crate) node: String,
    pub(crate) is_cancelled: bool,
}

impl Change for CordonNode {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (host_version, _) = transaction.host(&self.node).await?;
        transaction.records.require_unchanged(keys::host(&self.node), host_version);
        let key = keys::cordon(&self.node);
        let cordon = transaction.records.read::<CordonRecord>(&key).await?;
        match (cordon, self.is_cancelled) {
            (Some((version, _)), true) => transaction.records.delete(key, version),
            (None, false) => transaction
                .records
                .create(key, &CordonRecord { by: transaction.stamp().updated_by, is_drain: false })?,
            (Some(_), false) | (None, true) => {}
        }
        Ok(())
    }
}

/// Cordons a node, and makes the replicas on it leave without waiting for its return.
#[derive(Debug)]
pub(crate) struct DrainNode {
    pub(crate) node: String,
}

impl Change for DrainNode {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (host_version, _) = transaction.host(&self.node).await?;
        transaction.records.require_unchanged(keys::host(&self.node), host_version);
        let key = keys::cordon(&self.node);
        let (version, _): (_, CordonRecord) = transaction.records.read(&key).await?.unwrap_or_default();
        let cordon = CordonRecord { by: transaction.stamp().updated_by, is_drain: true };
        Ok(transaction.records.replace(key, version, &cordon)?)
    }
}

/// The maximum number of guest reports and deletion records removed in one commit.
const CLEANUP_BATCH_MAX: usize = 500;

/// Removes a permanently lost node, giving up the data of its unattached volumes. A node that is still
/// running registers again.
#[derive(Debug)]
pub(crate) struct RemoveNode {
    pub(crate) node: String,
}

impl Change for RemoveNode {
    /// Whether the removal is complete. If not, the caller must repeat the change.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let node = &self.node;
        let (host_version, _) = transaction.host(node).await?;
        let reserved_key = keys::reserved(node);
        let entry = transaction.records.read::<ReservedRecord>(&reserved_key).await?;
        let (version, record) = entry.unwrap_or_default();
        if !record.instances.is_empty() {
            return Err(EditError::NodeInUse { node: node.clone(), count: record.instances.len() });
        }
        // Remove the node's stale guest reports and pending deletion records.
        let mut leftovers = transaction.records.keys_under(&keys::guests(node)).await?;
        leftovers.extend(transaction.records.keys_under(&keys::deletions(node)).await?);
        let is_last = leftovers.len() <= CLEANUP_BATCH_MAX;
        leftovers.truncate(CLEANUP_BATCH_MAX);
        leftovers.into_iter().for_each(|key| transaction.records.delete_unchecked(key));
        if !is_last {
            transaction.records.require_unchanged(reserved_key, version);
            return Ok(false);
        }
        match record.volumes.is_empty() {
            true => transaction.records.delete(reserved_key, version),
            // Keep the reservations of unattached volumes, in case the node returns with them.
            false => transaction.records.require_unchanged(reserved_key, version),
        }
        transaction.records.delete(keys::host(node), host_version);
        for key in [keys::cordon(node), keys::node(node), keys::orphans(node)] {
            transaction.records.delete_unchecked(key);
        }
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    /// Reads a node's record.
    async fn host(&mut self, node: &str) -> Result<(Version, HostRecord), EditError> {
        let entry = self.records.read(&keys::host(node)).await?;
        entry.ok_or_else(|| EditError::NodeNotFound { node: node.to_owned() })
    }
}
