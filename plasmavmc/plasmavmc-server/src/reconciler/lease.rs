//! Renews this node's lease while it has leased instances. [`crate::leases`] explains how this prevents an
//! instance from running twice.

use std::{sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Version, encode};
use photon_runtime::errors::chain;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{backoff::Failure, job::NodeServices};
use crate::{
    editor::EndLease,
    hypervisor::since_boot,
    leases::{LEASE_DURATION, LeaseAction, LeaseHolder, RENEW_INTERVAL},
    metadata::{
        keys,
        records::{InstanceRecord, LeaseRecord, ReservedRecord},
    },
    plan::Plan,
};

/// A slower write is abandoned, because a retry may be faster.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between checks that each guest's guard process is running.
const GUARD_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A leased guest is not started if the lease expires within this time.
const START_MARGIN: Duration = Duration::from_secs(2);

/// The expiry time of the lease, as last renewed by this process. Clones share state.
#[derive(Debug, Clone)]
pub(super) struct Lease(watch::Sender<Duration>);

impl Default for Lease {
    fn default() -> Self {
        Self(watch::Sender::new(Duration::ZERO))
    }
}

impl Lease {
    /// Returns whether the lease has enough time left to start a leased guest.
    pub(super) fn is_valid(&self) -> bool {
        since_boot().is_ok_and(|now| now + START_MARGIN < *self.0.borrow())
    }
}

/// Spawns the tasks that renew the lease and check the guards of leased guests. Dropping the returned set
/// stops them.
pub(super) fn spawn_tasks(services: &Arc<NodeServices>, plans: watch::Receiver<Arc<Plan>>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(maintain_lease(Arc::clone(services), plans));
    let services = Arc::clone(services);
    tasks.spawn(async move {
        loop {
            for guest in services.guests.all() {
                if let Err(error) = guest.ensure_is_guarded().await {
                    tracing::warn!(%error, "cannot determine whether a guest's guard is running");
                }
            }
            sleep(GUARD_CHECK_INTERVAL).await;
        }
    });
    tasks
}

async fn maintain_lease(services: Arc<NodeServices>, mut plans: watch::Receiver<Arc<Plan>>) {
    services.editor.store().opened().await;
    drop(plans.wait_for(|plan| plan.version > Version::ABSENT).await);
    let mut holder = LeaseHolder::default();
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        if services.needs_lease(&plan) || !services.release_lease(&plan).await {
            let delay = services.advance_lease(&mut holder).await;
            sleep(delay).await;
            continue;
        }
        // From now on, a leased guest cannot start until the lease is reacquired.
        services.lease.0.send_replace(Duration::ZERO);
        services.hypervisor.remove_lease();
        holder = LeaseHolder::default();
        if plans.wait_for(|plan| services.needs_lease(plan)).await.is_err() {
            return;
        }
    }
}

impl NodeServices {
    /// Returns whether any local instance or guest depends on the lease.
    fn needs_lease(&self, plan: &Plan) -> bool {
        let is_leased = |record: &InstanceRecord| record.recovers || record.is_leased;
        plan.instances.values().any(|instance| is_leased(instance.record()))
            || self.guests.all().iter().any(|guest| guest.spec().is_leased && !guest.has_exited())
    }

    /// Releases the lease, if there is one. Returns whether that succeeded.
    async fn release_lease(&self, plan: &Plan) -> bool {
        let release = async {
            let key = keys::reserved(&self.node);
            let stored = photon_records::read::<ReservedRecord>(self.editor.store(), &key).await?;
            let (reserved, record) = stored.unwrap_or_default();
            if record.instances.keys().any(|id| !plan.instances.contains_key(id)) {
                // An instance that was just placed on this node may need the lease.
                return Ok(false);
            }
            let change = EndLease { node: &self.node, owner: &self.node, reserved };
            Ok::<_, Failure>(self.editor.edit("", &self.author, &change).await?.0)
        };
        release.await.unwrap_or_else(|failure| {
            tracing::debug!(why = %failure.reason, "could not release this node's lease yet");
            false
        })
    }

    /// Performs the next lease action. Returns the delay until the following one.
    async fn advance_lease(&self, holder: &mut LeaseHolder) -> Duration {
        match holder.next_action() {
            LeaseAction::Read => {
                let key = keys::lease(&self.node);
                match photon_records::read::<LeaseRecord>(self.editor.store(), &key).await {
                    Ok(stored) => {
                        let (version, record) = stored.unwrap_or_default();
                        holder.on_read(version, record.owner == self.node);
                        Duration::ZERO
                    }
                    Err(error) => on_store_error(&error),
                }
            }
            LeaseAction::KillGuests => match self.hypervisor.kill_leased_guests().await {
                Ok(()) => {
                    holder.on_guests_killed();
                    Duration::ZERO
                }
                Err(error) => {
                    tracing::error!(%error, "could not stop guests that may be running elsewhere; retrying");
                    RETRY_DELAY
                }
            },
            LeaseAction::Write(version) => self.write_lease(holder, version).await,
        }
    }

    async fn write_lease(&self, holder: &mut LeaseHolder, version: Version) -> Duration {
        // Without a clock the expiry cannot be enforced, so leased guests must not run.
        let Ok(started_at) = since_boot() else { return RETRY_DELAY };
        let commit = async {
            let value = encode(&LeaseRecord::new(&self.node))?;
            self.editor.store().commit(Commit::put(&keys::lease(&self.node), value, version)).await
        };
        match timeout(WRITE_TIMEOUT, commit).await {
            Ok(Ok(version)) => holder.on_write(version, started_at),
            Ok(Err(error)) => {
                holder.on_write_failure();
                return if matches!(error, StoreError::Conflict(_)) {
                    Duration::ZERO
                } else {
                    on_store_error(&error)
                };
            }
            Err(_elapsed) => {
                holder.on_write_failure();
                return Duration::ZERO;
            }
        }
        if let Err(error) = self.hypervisor.write_lease(holder.expires_at()).await {
            tracing::error!(%error, "leased guests will stop soon, because their guards cannot be given the renewed lease");
            return RETRY_DELAY;
        }
        self.lease.0.send_replace(holder.expires_at());
        let elapsed = since_boot().map_or(RENEW_INTERVAL, |now| now.saturating_sub(started_at));
        RENEW_INTERVAL.saturating_sub(elapsed)
    }
}

/// Logs a store error and returns the retry delay.
fn on_store_error(error: &StoreError) -> Duration {
    let error = chain(error);
    let seconds = LEASE_DURATION.as_secs();
    tracing::warn!(%error, seconds, "could not renew this node's lease; recoverable guests will stop if this persists");
    RETRY_DELAY
}
