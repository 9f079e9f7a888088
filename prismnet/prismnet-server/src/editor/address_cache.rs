//! This process's cache of allocated addresses.
//!
//! The cache is only a hint, which keeps allocation fast regardless of the number of ports. The commit
//! decides who owns an address, so a stale or empty cache is safe.

use std::{collections::BTreeSet, mem, net::IpAddr, sync::Arc};

use metadata_store::{Event, Follow, Page, Revision, Update};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::{
    ipam::{self, Range},
    metadata::{ServiceStore, keys},
};

/// Pairs of subnet ID and address.
type Allocations = BTreeSet<(Uuid, IpAddr)>;

/// A cache that watches the store until its last clone is dropped. The default value stays empty; see
/// [`AddressCache::follow`].
#[derive(Debug, Clone, Default)]
pub(crate) struct AddressCache(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    allocations: Arc<Mutex<Allocations>>,
    /// Aborts the watch task on drop.
    _task: JoinSet<()>,
}

impl AddressCache {
    /// Starts watching the store. Requires a Tokio runtime.
    pub(crate) fn follow(store: &ServiceStore) -> Self {
        let allocations = Arc::default();
        let follow = Follow::new(Arc::new(store.clone()), keys::ADDRESSES);
        let mut task = JoinSet::new();
        task.spawn(sync_cache(follow, Arc::clone(&allocations)));
        Self(Arc::new(Inner { allocations, _task: task }))
    }

    /// Picks an address in `ranges` that is neither cached as allocated nor reserved.
    pub(super) fn pick_free(
        &self,
        subnet: Uuid,
        ranges: &[Range],
        is_reserved: impl Fn(IpAddr) -> bool,
    ) -> Option<IpAddr> {
        let allocations = self.0.allocations.lock();
        let is_taken = |address| is_reserved(address) || allocations.contains(&(subnet, address));
        ipam::find_free(ranges, rand::random(), is_taken)
    }
}

async fn sync_cache(mut follow: Follow, allocations: Arc<Mutex<Allocations>>) {
    let mut snapshot = Allocations::new();
    loop {
        match follow.next().await {
            Update::Page(Page { records, next, .. }) => {
                snapshot
                    .extend(records.iter().filter_map(|record| keys::parse_subnet_and_address(&record.key)));
                if next.is_none() {
                    *allocations.lock() = mem::take(&mut snapshot);
                }
            }
            Update::Revision(Revision { events, .. }) => {
                let mut allocations = allocations.lock();
                for Event { key, value, .. } in events {
                    let Some(allocation) = keys::parse_subnet_and_address(&key) else { continue };
                    match value {
                        Some(_owner) => allocations.insert(allocation),
                        None => allocations.remove(&allocation),
                    };
                }
            }
            Update::Lost(_error) => snapshot.clear(),
        }
    }
}
