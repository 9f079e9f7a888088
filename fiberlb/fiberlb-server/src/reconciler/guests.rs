//! Keeps members in line with the instances, ports and placement groups that they follow.
//!
//! Each pass asks PrismNET and PlasmaVMC which projects have changed. Only their pools, and pools that have changed
//! themselves, are compared again.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use imbl::OrdMap;
use photon_runtime::errors::chain;
use tokio::time::Instant;
use tonic::Status;
use uuid::Uuid;

use super::{INTERVAL, Reconciler, pause};
use crate::{
    cloud::{instance_members, membership, references::Cursors},
    desired_state::DesiredPool,
    editor::SyncGuests,
    maps::changed_keys,
    metadata::networks::GroupRecord,
    plan::{Plan, Property},
};

/// All pools are compared at this interval, in case a change was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(600);

/// The state that is carried from one pass to the next.
#[derive(Debug, Default)]
struct Progress {
    cursors: Cursors,
    /// The pools at the last pass.
    seen: OrdMap<Uuid, Arc<DesiredPool>>,
    /// The pools that are not known to agree with the other services.
    pending: BTreeSet<Uuid>,
}

/// The result of comparing a pool with the other services.
enum Verdict {
    Agrees,
    Differs,
    Unknown,
}

impl Reconciler {
    pub(super) async fn sync_guests(&self) {
        let mut progress = Progress::default();
        let mut resynced_at = Instant::now();
        while self.editor.cloud.has_networks() {
            self.until_needed(|plan| plan.index.has(Property::FollowsGuests)).await;
            let started_at = Instant::now();
            if resynced_at.elapsed() > RESYNC_INTERVAL {
                progress.seen.clear();
                resynced_at = started_at;
            }
            if let Some((plan, _)) = self.leader_state().await {
                self.sync_changed_pools(&plan, &mut progress).await;
            }
            pause(INTERVAL, started_at).await;
        }
    }

    async fn compare(
        &self,
        project: &str,
        groups: &[GroupRecord],
        pool: &DesiredPool,
    ) -> Result<Verdict, Status> {
        let cloud = &self.editor.cloud;
        let mut members = pool.members.clone();
        members.extend(pool.broken.clone());
        let instances = instance_members::compare(cloud, project, &members).await?;
        if !instances.moves.is_empty()
            || !membership::changes(cloud, project, groups, &members).await?.is_empty()
        {
            return Ok(Verdict::Differs);
        }
        Ok(if instances.is_partial { Verdict::Unknown } else { Verdict::Agrees })
    }

    async fn sync_changed_pools(&self, plan: &Plan, progress: &mut Progress) {
        let state = &plan.source;
        let Progress { cursors, seen, pending } = progress;
        let changes = self.editor.cloud.changes(cursors, plan.index.has(Property::FollowsInstances)).await;
        pending.extend(changed_keys(seen, &state.pools));
        seen.clone_from(&state.pools);
        if pending.is_empty() && changes.is_empty() {
            return;
        }
        let due = mem::take(pending);
        for (id, pool) in plan.pools_with(Property::FollowsGuests) {
            let Some(record) = &pool.record else { continue };
            let project = state.project_of(record.balancer);
            if !due.contains(id) && !changes.concern(project) {
                continue;
            }
            pending.insert(*id);
            match self.compare(project, &record.groups, pool).await {
                Ok(Verdict::Agrees) => _ = pending.remove(id),
                Ok(Verdict::Unknown) => {}
                Ok(Verdict::Differs) => {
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
