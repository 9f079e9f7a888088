//! An in-memory cache of the compute nodes, kept current by watching the store.
//!
//! The cache is only a hint that keeps scheduling fast. Staleness is safe, because the commit that places an
//! instance compares the node's reservations. Callers that find it stale update it.

mod health;
mod inventory;
mod pools;
mod standby;
mod suitability;

use std::{collections::BTreeMap, fmt, mem, sync::Arc, time::Duration};

use metadata_store::{
    Event, Follow, MetadataStore as _, Page, Record, Revision, StoreError, Update, Version,
};
use parking_lot::Mutex;
use photon_records::declarations::dry_run;
use plasmavmc_placement::{PlacementRequest, Refusals, Resources};
use tokio::{sync::watch, task::JoinSet, time::timeout};
use uuid::Uuid;

use self::inventory::Inventory;
pub(crate) use self::{
    health::{CopyFault, copy_fault, has_lost_file, pool_fault},
    inventory::{NodeChoice, total_reserved},
    pools::{POOL_FULL, pool_demands, reserved_by_pool},
    standby::{Standby, add_compute, standby_demands},
    suitability::{check_cpus, check_node},
};
use crate::metadata::{
    ServiceStore, keys,
    records::{HostRecord, ReservedRecord},
};

/// The key prefixes of the node records that affect scheduling.
const PREFIXES: [&str; 3] = [keys::HOSTS, keys::CORDONS, keys::RESERVED];
/// How long a caller waits for the initial listing.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// A compute node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) record: HostRecord,
    /// The total reserved by instances and volumes.
    pub(crate) reserved: Resources,
    pub(crate) reservations: Arc<ReservedRecord>,
    pub(crate) instances: usize,
    /// True if the node is closed to new instances.
    pub(crate) is_cordoned: bool,
    /// True if the cordon also makes replicas leave at once.
    pub(crate) is_drained: bool,
    /// True if ChainFire has declared the node dead.
    pub(crate) is_dead: bool,
}

/// The node cache, shared between clones. The watches stop when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Hosts(Arc<HostsInner>);

struct HostsInner {
    store: ServiceStore,
    inventory: Arc<Mutex<Inventory>>,
    /// The number of [`PREFIXES`] whose initial listing is complete.
    synced_count: watch::Receiver<usize>,
    /// The watch tasks, which are aborted on drop.
    _tasks: JoinSet<()>,
}

impl Hosts {
    /// Starts watching the store. Requires a tokio runtime. `is_dead` takes a node's ChainFire name and
    /// returns whether it has been declared dead.
    pub(crate) fn follow(store: &ServiceStore, is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>) -> Self {
        let inventory = Arc::new(Mutex::new(Inventory::new(is_dead)));
        let (count, synced_count) = watch::channel(0);
        let mut tasks = JoinSet::new();
        for prefix in PREFIXES {
            let follow = Follow::new(Arc::new(store.clone()), prefix);
            tasks.spawn(watch_prefix(follow, Arc::clone(&inventory), count.clone()));
        }
        Self(Arc::new(HostsInner { store: store.clone(), inventory, synced_count, _tasks: tasks }))
    }

    /// Returns all nodes by name, after waiting for the initial listing.
    pub(crate) async fn all(&self) -> Result<Arc<BTreeMap<String, Host>>, StoreError> {
        Ok(self.synced_inventory().await?.lock().all())
    }

    /// Returns a cached node without waiting.
    pub(crate) fn get(&self, node: &str) -> Option<Host> {
        self.inventory().lock().all().get(node).cloned()
    }

    /// Whether a cached node is recent enough to replicate snapshots.
    pub(crate) fn replicates_snapshots(&self, node: &str) -> bool {
        self.inventory().lock().all().get(node).is_some_and(|host| host.record.replicates_snapshots())
    }

    /// Whether all cached nodes replicate snapshots.
    pub(crate) fn all_replicate_snapshots(&self) -> bool {
        let hosts = self.inventory().lock().all();
        !hosts.is_empty() && hosts.values().all(|host| host.record.replicates_snapshots())
    }

    /// Chooses a node based on the cached state.
    pub(crate) async fn choose_node(
        &self,
        request: &PlacementRequest<'_>,
        salt: u64,
    ) -> Result<Result<NodeChoice, Refusals>, StoreError> {
        self.choose_node_for_volumes(request, &ReservedRecord::default(), &BTreeMap::new(), salt).await
    }

    /// Chooses a node that also has space for the pooled volumes in `volumes`, and that keeps its `standby` free.
    pub(crate) async fn choose_node_for_volumes(
        &self,
        request: &PlacementRequest<'_>,
        volumes: &ReservedRecord,
        standby: &BTreeMap<String, Resources>,
        salt: u64,
    ) -> Result<Result<NodeChoice, Refusals>, StoreError> {
        Ok(self.synced_inventory().await?.lock().choose_node(request, volumes, standby, salt))
    }

    /// Returns the vCPUs and memory that each node keeps for the failure of any one other. The instance `except`
    /// does not count.
    pub(crate) fn standby(&self, except: Option<Uuid>) -> BTreeMap<String, Resources> {
        self.inventory().lock().standby(except)
    }

    /// Returns a node's cached reservations in GiB, by named pool.
    pub(crate) fn reserved_by_pool(&self, node: &str) -> BTreeMap<String, u64> {
        self.inventory().lock().reserved(node).map(reserved_by_pool).unwrap_or_default()
    }

    /// Returns whether a node's cached reservations include vCPUs for an instance.
    pub(crate) fn has_reserved_cpus(&self, node: &str, instance: Uuid) -> bool {
        let inventory = self.inventory();
        let inventory = inventory.lock();
        let resources = inventory.reserved(node).and_then(|reserved| reserved.instances.get(&instance));
        resources.is_some_and(|resources| resources.cpus > 0)
    }

    /// Updates the cache with a reservation record that the caller has just read.
    pub(crate) fn update_reserved(&self, node: &str, version: Version, record: ReservedRecord) {
        self.inventory().lock().update_reserved(node, version, record);
    }

    /// Reloads all node records from the store.
    pub(crate) async fn refresh(&self) -> Result<(), StoreError> {
        for prefix in PREFIXES {
            let mut records = self.0.store.stream_under(prefix);
            let listing = records.try_collect().await?;
            self.inventory().lock().apply_listing(prefix, records.revision(), &listing);
        }
        Ok(())
    }

    /// A dry run has its own copy, so that its reservations never affect a real placement.
    fn inventory(&self) -> Arc<Mutex<Inventory>> {
        let shared = &self.0.inventory;
        dry_run::local(|| Arc::new(Mutex::new(shared.lock().clone()))).unwrap_or_else(|| Arc::clone(shared))
    }

    /// Returns the inventory once the initial listing is complete.
    async fn synced_inventory(&self) -> Result<Arc<Mutex<Inventory>>, StoreError> {
        let mut synced_count = self.0.synced_count.clone();
        let synced =
            timeout(INITIAL_SYNC_TIMEOUT, synced_count.wait_for(|count| *count >= PREFIXES.len())).await;
        match synced {
            Ok(Ok(_count)) => Ok(self.inventory()),
            _ => Err(StoreError::unavailable("the node list has not been loaded yet")),
        }
    }
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").finish_non_exhaustive()
    }
}

async fn watch_prefix(mut follow: Follow, inventory: Arc<Mutex<Inventory>>, count: watch::Sender<usize>) {
    let mut listing: Vec<Record> = Vec::new();
    let mut is_synced: bool = false;
    loop {
        match follow.next().await {
            Update::Page(Page { records, revision, next, .. }) => {
                listing.extend(records);
                if next.is_none() {
                    inventory.lock().apply_listing(follow.prefix(), revision, &mem::take(&mut listing));
                    if !mem::replace(&mut is_synced, true) {
                        count.send_modify(|count| *count += 1);
                    }
                }
            }
            Update::Revision(Revision { version, events }) => {
                let mut inventory = inventory.lock();
                for Event { key, value, .. } in events {
                    inventory.apply(&key, version, value.as_deref());
                }
            }
            Update::Lost(_reason) => listing.clear(),
        }
    }
}

#[cfg(test)]
mod tests;
