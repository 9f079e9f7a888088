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
    metadata::{ServiceStore, keys, records::MachineRecord},
    stats,
    workers::Sums,
};

/// The machines that balance load. Clones share the copies.
#[derive(Debug, Clone)]
pub(crate) struct Machines {
    machines: photon_records::Machines<MachineRecord>,
    /// What they have counted.
    stats: Arc<Cache>,
}

/// They are the machines of every service, and have counted something besides.
impl Deref for Machines {
    type Target = photon_records::Machines<MachineRecord>;

    fn deref(&self) -> &Self::Target {
        &self.machines
    }
}

impl Machines {
    pub(crate) fn follow(store: &ServiceStore, verdicts: Verdicts) -> Self {
        let is_dead = Arc::new(move |node: &str| verdicts.has(node));
        let machines = photon_records::Machines::follow(store, keys::MACHINES, is_dead);
        let stats = Arc::new(Cache::start(Arc::new(store.clone()), keys::STATS, CacheLimits::default()));
        Self { machines, stats }
    }

    /// What has passed at these listeners, on all machines since they are there. The last seconds are missing.
    pub(crate) async fn sums(&self, listeners: &BTreeSet<Uuid>) -> Result<BTreeMap<Uuid, Sums>, StoreError> {
        until_known(&self.stats).await?;
        Ok(stats::sums(&self.stats.snapshot(), &self.living().await?, listeners))
    }
}
