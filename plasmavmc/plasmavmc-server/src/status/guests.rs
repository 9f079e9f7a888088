//! Watched caches of instance status from all nodes. Listing instances reads only their records, and waiting
//! needs no polling.

use std::{collections::BTreeMap, sync::Arc};

use metadata_store::{Cache, CacheLimits, Snapshot, StoreError, Version};
use photon_records::until_known;
use photon_runtime::errors::chain;
use tokio::sync::watch;
use uuid::Uuid;

use super::InstanceStatus;
use crate::{
    hosts::{Host, Hosts},
    metadata::{
        ServiceStore, keys,
        records::{GuestRecord, InstanceRecord, NodeRecord},
    },
};

/// Each status record takes a few hundred bytes.
const GUEST_CACHE_LIMITS: CacheLimits = CacheLimits { records_max: 500_000, bytes_max: 256 << 20 };

/// This process's cache of the nodes' status reports. Clones share the cache.
#[derive(Clone)]
pub(crate) struct Guests {
    guests: Arc<Cache>,
    /// The records of the nodes whose server process is running.
    nodes: Arc<Cache>,
    hosts: Hosts,
}

/// A point-in-time view of the status caches.
pub(crate) struct Observation {
    guests: Arc<Snapshot>,
    nodes: Arc<Snapshot>,
    pub(crate) hosts: Arc<BTreeMap<String, Host>>,
}

impl Guests {
    /// Starts watching the store. Requires a Tokio runtime.
    pub(crate) fn follow(store: &ServiceStore, hosts: Hosts) -> Self {
        let follow = |prefix, limits| Arc::new(Cache::start(Arc::new(store.clone()), prefix, limits));
        let nodes = follow(keys::NODES, CacheLimits::default());
        Self { guests: follow(keys::GUESTS, GUEST_CACHE_LIMITS), nodes, hosts }
    }

    /// Returns the current view. Right after startup, waits for the caches to load.
    pub(crate) async fn observe(&self) -> Result<Observation, StoreError> {
        until_known(&self.guests).await?;
        until_known(&self.nodes).await?;
        let hosts = self.hosts.all().await?;
        Ok(Observation { guests: self.guests.snapshot(), nodes: self.nodes.snapshot(), hosts })
    }

    /// Returns a receiver that is notified whenever a node updates an instance's status.
    pub(crate) fn changes(&self) -> watch::Receiver<Version> {
        self.guests.versions()
    }

    /// Returns the store version of a node's latest report on an instance.
    pub(crate) fn version(&self, node: &str, instance: Uuid) -> Version {
        let guests = self.guests.snapshot();
        guests.get(&keys::guest(node, instance)).map_or(Version::ABSENT, |stored| stored.version)
    }
}

impl Observation {
    /// Returns this view with all instance reports removed.
    pub(crate) fn without_reports(self) -> Self {
        Self { guests: Arc::default(), ..self }
    }

    pub(crate) fn instance_status(&self, id: Uuid, record: &InstanceRecord) -> InstanceStatus {
        InstanceStatus::new(record, self.report(id, record), self.is_node_up(&record.machine))
    }

    /// Returns the last report of the instance's node, even if that node is down.
    pub(crate) fn report(&self, id: Uuid, record: &InstanceRecord) -> Option<GuestRecord> {
        let guest = self.guests.entity::<GuestRecord>(&keys::guest(&record.machine, id));
        guest.unwrap_or_else(|error| {
            // The node runs a newer release than this process.
            tracing::debug!(error = %chain(&error), "ignoring an instance status that cannot be decoded");
            None
        })
    }

    /// Returns the version of the report at `key`, which [`keys::guest`] builds.
    pub(crate) fn report_version(&self, key: &str) -> Version {
        self.guests.get(key).map_or(Version::ABSENT, |stored| stored.version)
    }

    /// Returns whether a node is alive and its server process is running.
    pub(crate) fn is_node_up(&self, node: &str) -> bool {
        let is_alive = self.hosts.get(node).is_some_and(|host| !host.is_dead);
        is_alive && self.nodes.get(&keys::node(node)).is_some()
    }

    /// Returns when a node last reported its applied version, or 0 if its server process is not running.
    pub(crate) fn reported_unix_ms(&self, node: &str) -> u64 {
        let stored = self.nodes.entity::<NodeRecord>(&keys::node(node));
        stored.ok().flatten().map_or(0, |record| record.reported_unix_ms)
    }
}
