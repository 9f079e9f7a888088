//! Releases the addresses that a site has left, once clients can be expected to use its new one.
//!
//! The waits are measured on the leader's monotonic clock, and start again with a new leader.

use std::{collections::HashMap, mem, net::IpAddr, time::Duration};

use photon_runtime::{errors::chain, next_tick};
use tokio::time::Instant;
use uuid::Uuid;

use super::{INTERVAL, Reconciler};
use crate::{
    editor::ReleaseAddresses,
    host_names::covers,
    metadata::records::BalancerRecord,
    plan::{Plan, Property},
    published::{self, Targets},
    status::NodeRecords,
};

/// The TTL of managed names, and the minute for which browsers keep an address.
const MANAGED_GRACE: Duration = Duration::from_secs(70);
/// The time for the owner to change other records, and for their TTL to pass.
const UNMANAGED_GRACE: Duration = Duration::from_secs(3_600);

/// The progress of one move.
#[derive(Default)]
struct Move {
    previous: Vec<Option<IpAddr>>,
    served_since: Option<Instant>,
    published_since: Option<Instant>,
}

impl Move {
    fn is_complete(&self) -> bool {
        self.served_since.is_some_and(|since| since.elapsed() >= UNMANAGED_GRACE)
            || self.published_since.is_some_and(|since| since.elapsed() >= MANAGED_GRACE)
    }
}

fn has_only_managed_hosts(record: &BalancerRecord) -> bool {
    let is_managed =
        |host: &String| record.dns_names().any(|(name, _)| covers(name.trim_end_matches('.'), host));
    record.site.iter().flat_map(|site| &site.host_names).all(is_managed)
}

impl Reconciler {
    pub(super) async fn release_previous_addresses(self) {
        let mut moves = HashMap::<Uuid, Move>::new();
        loop {
            if moves.is_empty() {
                self.until_needed(|plan| plan.index.has(Property::HasMoved)).await;
            }
            next_tick(INTERVAL).await;
            if !self.is_leader().await {
                moves.clear();
            }
            let Some((plan, nodes)) = self.leader_state().await else { continue };
            let mut earlier = mem::take(&mut moves);
            for id in plan.index.with(Property::HasMoved) {
                let Some(record) = plan.source.balancers.get(&id) else { continue };
                let previous = record.previous_addresses();
                let known = earlier.remove(&id).filter(|known| known.previous == previous);
                let mut progress =
                    known.unwrap_or_else(|| Move { previous: previous.to_vec(), ..Move::default() });
                self.observe(&plan, id, record, &nodes, &mut progress).await;
                if progress.is_complete() {
                    let change = ReleaseAddresses { id, previous };
                    if let Err(error) =
                        self.editor.edit(plan.source.project_of(id), &self.author(), &change).await
                    {
                        tracing::warn!(site = %id, error = %chain(&error), "could not release a previous address");
                    }
                }
                moves.insert(id, progress);
            }
        }
    }

    async fn observe(
        &self,
        plan: &Plan,
        id: Uuid,
        record: &BalancerRecord,
        nodes: &NodeRecords,
        progress: &mut Move,
    ) {
        let addresses = published::serving(plan, id, record, nodes);
        let is_served = !addresses.is_empty();
        progress.served_since = is_served.then(|| progress.served_since.unwrap_or_else(Instant::now));
        if !is_served {
            progress.published_since = None;
        } else if progress.published_since.is_none() && has_only_managed_hosts(record) {
            let targets = Targets::behind_nat(&plan.source.address_pools, record, &addresses);
            let is_published = self.editor.cloud.dns.is_served(&published::names_of(record, &targets)).await;
            progress.published_since = is_published.then(Instant::now);
        }
    }
}
