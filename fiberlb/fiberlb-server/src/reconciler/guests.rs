//! Keeps members in line with the ports and placement groups that they follow.
//!
//! Each pass asks PrismNET and PlasmaVMC which projects have changed. Only their pools, and pools that have changed
//! themselves, are compared again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use photon_runtime::errors::chain;
use tokio::time::Instant;
use uuid::Uuid;

use super::{INTERVAL, Reconciler, pause};
use crate::{
    cloud::{membership, references::Cursors},
    desired_state::DesiredPool,
    editor::SyncGuests,
    plan::{Plan, Property},
};

/// All pools are compared at this interval, in case a change was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(600);

impl Reconciler {
    pub(super) async fn sync_guests(&self) {
        let mut cursors = Cursors::default();
        // The pools that agreed with the other services, as they were then.
        let mut synced = BTreeMap::new();
        let mut resynced_at = Instant::now();
        while self.editor.cloud.has_networks() {
            self.until_needed(|plan| plan.index.has(Property::FollowsGuests)).await;
            let started_at = Instant::now();
            if resynced_at.elapsed() > RESYNC_INTERVAL {
                synced.clear();
                resynced_at = started_at;
            }
            if let Some((plan, _)) = self.leader_state().await {
                self.sync_changed_pools(&plan, &mut cursors, &mut synced).await;
            }
            pause(INTERVAL, started_at).await;
        }
    }

    async fn sync_changed_pools(
        &self,
        plan: &Plan,
        cursors: &mut Cursors,
        synced: &mut BTreeMap<Uuid, Arc<DesiredPool>>,
    ) {
        let state = &plan.source;
        let follows_groups = plan.index.has(Property::FollowsGroups);
        let changes = self.editor.cloud.changes(cursors, follows_groups).await;
        synced.retain(|id, pool| state.pools.get(id).is_some_and(|current| Arc::ptr_eq(current, pool)));
        for (id, pool) in plan.pools_with(Property::FollowsGuests) {
            let Some(record) = &pool.record else { continue };
            let project = state.project_of(record.balancer);
            if synced.contains_key(id) && !changes.concern(project) {
                continue;
            }
            synced.remove(id);
            match membership::changes(&self.editor.cloud, project, &record.groups, &pool.members).await {
                Ok(changes) if changes.is_empty() => drop(synced.insert(*id, Arc::clone(pool))),
                Ok(_changes) => {
                    if let Err(error) = self.editor.edit(project, &self.author(), &SyncGuests(*id)).await {
                        tracing::warn!(pool = %id, error = %chain(&error), "could not update the members of a pool");
                    }
                }
                Err(status) => {
                    tracing::debug!(pool = %id, error = status.message(), "could not query PrismNET; leaving the members unchanged");
                }
            }
        }
    }
}
