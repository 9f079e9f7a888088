//! This process's cache of allocated addresses.
//!
//! It is a hint that keeps the choice of an address as short with a million ports as with one: the commit decides whose an address is. So it does
//! not matter how old this is, or that there may be nothing.

use std::{
    collections::BTreeSet,
    mem,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use metadata_store::{Event, Follow, Page, Revision, Update};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::{
    ipam::{self, Range},
    metadata::{ServiceStore, keys},
};

/// By their subnets.
type Taken = BTreeSet<(Uuid, IpAddr)>;

/// A copy that follows the store for as long as anybody has it. Without [`AddressCache::follow`], it knows nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct AddressCache(Arc<Copied>);

#[derive(Debug, Default)]
struct Copied {
    taken: Arc<Mutex<Taken>>,
    /// Ends when it is dropped.
    _task: JoinSet<()>,
}

impl AddressCache {
    /// Starts to follow the store. Needs a tokio runtime.
    pub(crate) fn follow(store: &ServiceStore) -> Self {
        let taken = Arc::default();
        let follow = Follow::new(Arc::new(store.clone()), keys::ADDRESSES);
        let mut task = JoinSet::new();
        task.spawn(keep(follow, Arc::clone(&taken)));
        Self(Arc::new(Copied { taken, _task: task }))
    }

    /// An address of these ranges that nobody is known to have, and that is not reserved.
    pub(super) fn free(
        &self,
        subnet: Uuid,
        ranges: &[Range],
        is_reserved: impl Fn(IpAddr) -> bool,
    ) -> Option<IpAddr> {
        let taken = lock(&self.0.taken);
        let is_taken = |address| is_reserved(address) || taken.contains(&(subnet, address));
        ipam::free(ranges, rand::random(), is_taken)
    }
}

fn lock(taken: &Mutex<Taken>) -> MutexGuard<'_, Taken> {
    // Half of a change is as good as any other hint.
    taken.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn keep(mut follow: Follow, taken: Arc<Mutex<Taken>>) {
    let mut listed = Taken::new();
    loop {
        match follow.next().await {
            Update::Page(Page { records, next, .. }) => {
                listed.extend(records.iter().filter_map(|found| keys::place_of_address(&found.key)));
                if next.is_none() {
                    *lock(&taken) = mem::take(&mut listed);
                }
            }
            Update::Revision(Revision { events, .. }) => {
                let mut taken = lock(&taken);
                for Event { key, value, .. } in events {
                    let Some(place) = keys::place_of_address(&key) else { continue };
                    match value {
                        Some(_owner) => taken.insert(place),
                        None => taken.remove(&place),
                    };
                }
            }
            Update::Lost(_why) => listed.clear(),
        }
    }
}
