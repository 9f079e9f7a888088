//! Releases the addresses that a load balancer has left, once clients can be expected to use its new one. Also
//! finishes the moves of an interrupted change of an address pool's range.
//!
//! The waits are measured on the leader's monotonic clock, and start again with a new leader.

use std::{collections::HashMap, mem, net::IpAddr, time::Duration};

use photon_runtime::{errors::chain, next_tick};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{INTERVAL, Reconciler};
use crate::{
    editor::{Author, MoveBalancer, ReleaseAddresses},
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

/// The time that the API has to move the load balancers itself.
const RESUME_DELAY: Duration = Duration::from_secs(5);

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

/// Whether clients find the new address without the owner's help.
fn is_found_by_managed_names(plan: &Plan, record: &BalancerRecord) -> bool {
    let public = &plan.source.address_pools.public;
    // A router's forwarding rule has the old address.
    let is_behind_nat =
        record.previous_addresses.iter().flatten().any(|old| public.contains_key(&old.to_string()));
    let is_managed =
        |host: &String| record.dns_names().any(|(name, _)| covers(name.trim_end_matches('.'), host));
    !is_behind_nat
        && record.dns_names().next().is_some()
        && record.site.iter().flat_map(|site| &site.host_names).all(is_managed)
}

/// The load balancers that are still at a retired address.
fn unmoved(plan: &Plan) -> impl Iterator<Item = (&Uuid, &BalancerRecord)> {
    let pools = &plan.source.address_pools;
    let has_retired = pools.pools.values().any(|pool| !pool.retired.is_empty());
    let balancers = has_retired.then(|| plan.source.balancers.iter()).into_iter().flatten();
    balancers.filter(|(_, record)| record.address.is_some_and(|address| pools.destination(address).is_some()))
}

impl Reconciler {
    pub(super) async fn finish_moves(self) {
        // An operator has changed the range, so the projects' own restrictions do not apply.
        let author = Author { is_operator: true, ..self.author() };
        loop {
            self.until_needed(|plan| unmoved(plan).next().is_some()).await;
            sleep(RESUME_DELAY).await;
            let Some((plan, nodes)) = self.leader_state().await else { continue };
            let changes: Vec<_> =
                unmoved(&plan).map(|(id, record)| (*id, MoveBalancer::new(*id, record, &nodes))).collect();
            for (id, change) in changes {
                if let Err(error) = self.editor.edit(plan.source.project_of(id), &author, &change).await {
                    tracing::warn!(balancer = %id, error = %chain(&error), "could not move into an address pool's new range");
                }
            }
        }
    }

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
                let previous = &record.previous_addresses[..];
                let known = earlier.remove(&id).filter(|known| known.previous == previous);
                let mut progress =
                    known.unwrap_or_else(|| Move { previous: previous.to_vec(), ..Move::default() });
                self.observe(&plan, id, record, &nodes, &mut progress).await;
                if progress.is_complete() {
                    let change = ReleaseAddresses { id, address: record.address, previous };
                    if let Err(error) =
                        self.editor.edit(plan.source.project_of(id), &self.author(), &change).await
                    {
                        tracing::warn!(balancer = %id, error = %chain(&error), "could not release a previous address");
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
        } else if progress.published_since.is_none() && is_found_by_managed_names(plan, record) {
            let targets = Targets::behind_nat(&plan.source.address_pools, record, &addresses);
            let is_published = self.editor.cloud.dns.is_served(&published::names_of(record, &targets)).await;
            progress.published_since = is_published.then(Instant::now);
        }
    }
}
