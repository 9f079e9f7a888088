//! Publishes the load balancers' DNS names. They are computed only when the plan or a node's report has changed.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use photon_addresses::dns::ResourceNames;
use photon_runtime::Context;
use tokio::time::Instant;

use super::Reconciler;
use crate::{
    plan::{Plan, Property},
    published::{self, Addresses},
    status::NodeRecords,
};

/// How long a change waits for all nodes to report whether they could bind its ports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The names that this node has computed since it became the leader.
#[derive(Default)]
struct NameCache {
    /// The inputs of `names`.
    source: Option<(Arc<Plan>, NodeRecords)>,
    names: Option<ResourceNames>,
    addresses: Addresses,
    /// Since when some node has lacked the latest plan.
    lagging_since: Option<Instant>,
}

impl NameCache {
    fn update(&mut self, plan: Arc<Plan>, nodes: NodeRecords) {
        if nodes.values().all(|node| node.version >= plan.version) {
            self.lagging_since = None;
        } else if self.lagging_since.get_or_insert_with(Instant::now).elapsed() < REPORT_TIMEOUT {
            return;
        }
        if self.source.as_ref().is_some_and(|(old, old_nodes)| Arc::ptr_eq(old, &plan) && *old_nodes == nodes)
        {
            return;
        }
        let (names, addresses) = published::all_names(&plan, &nodes, mem::take(&mut self.addresses));
        self.names = Some(names);
        self.addresses = addresses;
        self.source = Some((plan, nodes));
    }
}

impl Reconciler {
    pub(super) fn start_names(&self, context: &Context) {
        let reconciler = self.clone();
        let cache = Arc::<Mutex<NameCache>>::default();
        self.editor.cloud.dns.publish(context, move || reconciler.clone().dns_names(Arc::clone(&cache)));
        context.spawn_watcher("DNS name changes", self.clone().wake_publisher());
    }

    async fn dns_names(self, cache: Arc<Mutex<NameCache>>) -> Option<ResourceNames> {
        if !self.is_leader().await {
            *cache.lock() = NameCache::default();
            return None;
        }
        let state = self.leader_state().await;
        let mut cache = cache.lock();
        if let Some((plan, nodes)) = state {
            cache.update(plan, nodes);
        }
        cache.names.clone()
    }

    /// Publishes a change as soon as the nodes have applied it.
    async fn wake_publisher(self) {
        let mut plans = self.plans.clone();
        let mut had_names = false;
        while plans.changed().await.is_ok() {
            let plan = Arc::clone(&plans.borrow_and_update());
            let has_names = plan.index.has(Property::HasDnsNames);
            if (mem::replace(&mut had_names, has_names) || has_names) && self.is_leader().await {
                // The publisher's next poll makes up for a failure.
                drop(self.nodes.wait_for(plan.version, REPORT_TIMEOUT).await);
                self.editor.cloud.dns.wake();
            }
        }
    }
}
