//! Watched caches of the status reports and traffic statistics of all nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::Arc,
};

use metadata_store::{Cache, CacheLimits, StoreError};
use photon_records::until_known;
use photon_registry::Verdicts;
use uuid::Uuid;

use crate::{
    metadata::{ServiceStore, keys, records::NodeRecord},
    stats,
    workers::TrafficTotals,
};

/// The cached state of the load balancer nodes. Clones share the caches.
#[derive(Debug, Clone)]
pub(crate) struct NodeCache {
    nodes: photon_records::Machines<NodeRecord>,
    /// The nodes' traffic statistics records.
    stats: Arc<Cache>,
}

/// Exposes the node status cache that all services use, which this type extends with statistics.
impl Deref for NodeCache {
    type Target = photon_records::Machines<NodeRecord>;

    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

impl NodeCache {
    pub(crate) fn start(store: &ServiceStore, verdicts: Verdicts) -> Self {
        let is_dead = Arc::new(move |node: &str| verdicts.has(node));
        let nodes = photon_records::Machines::follow(store, keys::NODES, is_dead);
        let stats = Arc::new(Cache::start(Arc::new(store.clone()), keys::STATS, CacheLimits::default()));
        Self { nodes, stats }
    }

    /// Returns the nodes that have ever served traffic for any of `listeners`.
    pub(crate) async fn contributors(
        &self,
        listeners: &BTreeSet<Uuid>,
    ) -> Result<BTreeSet<String>, StoreError> {
        until_known(&self.stats).await?;
        Ok(stats::contributors(&self.stats.snapshot(), listeners))
    }

    /// Returns the cumulative traffic of each listener, summed over all nodes. It lags by a few seconds.
    pub(crate) async fn traffic_totals(
        &self,
        listeners: &BTreeSet<Uuid>,
    ) -> Result<BTreeMap<Uuid, TrafficTotals>, StoreError> {
        until_known(&self.stats).await?;
        Ok(stats::sums(&self.stats.snapshot(), &self.living().await?, listeners))
    }
}
