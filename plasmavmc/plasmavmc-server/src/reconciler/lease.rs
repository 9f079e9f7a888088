//! Writes the lease of this machine, for as long as something here is leased. How that keeps instances from running twice, [`crate::leases`] says.

use std::{sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Version, encode};
use photon_runtime::errors::chain;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{backoff::Failure, job::Tools};
use crate::{
    editor::EndLease,
    hypervisor::since_boot,
    leases::{HOLDS, LeaseAction, LeaseHolder, WRITE_EVERY},
    metadata::{
        keys,
        records::{InstanceRecord, LeaseRecord, ReservedRecord},
    },
    plan::Plan,
};

/// A write that takes longer is given up: the next one may be quicker.
const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
/// After something has failed.
const RETRY: Duration = Duration::from_millis(500);
/// Between two looks at whether the guards of guests do their work.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Nobody needs to begin with what has to end so soon.
const RATHER_NOT: Duration = Duration::from_secs(2);

/// Until when guests may run that are leased, as far as this process has written it. Clones are of the same.
#[derive(Debug, Clone)]
pub(super) struct Lease(watch::Sender<Duration>);

impl Default for Lease {
    fn default() -> Self {
        Self(watch::Sender::new(Duration::ZERO))
    }
}

impl Lease {
    /// Whether a guest may be started that is leased.
    pub(super) fn holds(&self) -> bool {
        since_boot().is_ok_and(|now| now + RATHER_NOT < *self.0.borrow())
    }
}

/// Starts to write the lease, and to look after the guards of those guests that end with it. That ends with the value.
pub(super) fn keep(tools: &Arc<Tools>, plans: watch::Receiver<Arc<Plan>>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(hold(Arc::clone(tools), plans));
    let tools = Arc::clone(tools);
    tasks.spawn(async move {
        loop {
            for guest in tools.guests.all() {
                if let Err(error) = guest.ensure_is_guarded().await {
                    tracing::warn!(%error, "cannot determine whether a guest's guard is running");
                }
            }
            sleep(LOOK_EVERY).await;
        }
    });
    tasks
}

async fn hold(tools: Arc<Tools>, mut plans: watch::Receiver<Arc<Plan>>) {
    tools.editor.store().opened().await;
    drop(plans.wait_for(|plan| plan.version > Version::ABSENT).await);
    let mut tenure = LeaseHolder::default();
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        if tools.needs_lease(&plan) || !tools.end_lease(&plan).await {
            let pause = tools.tend(&mut tenure).await;
            sleep(pause).await;
            continue;
        }
        // Whatever begins from now on waits until the lease is there again.
        tools.lease.0.send_replace(Duration::ZERO);
        tools.hypervisor.forget_lease();
        tenure = LeaseHolder::default();
        if plans.wait_for(|plan| tools.needs_lease(plan)).await.is_err() {
            return;
        }
    }
}

impl Tools {
    /// Whether something here ends with the lease.
    fn needs_lease(&self, plan: &Plan) -> bool {
        let is_leased = |record: &InstanceRecord| record.recovers || record.is_leased;
        plan.instances.values().any(|instance| is_leased(instance.record()))
            || self.guests.all().iter().any(|guest| guest.order().is_leased && !guest.has_ended())
    }

    /// Gives the lease up, if there is one. Returns whether that is done.
    async fn end_lease(&self, plan: &Plan) -> bool {
        let ended = async {
            let reserved = keys::reserved(&self.machine);
            let found = photon_records::read::<ReservedRecord>(self.editor.store(), &reserved).await?;
            let (reserved, record) = found.unwrap_or_default();
            if record.instances.keys().any(|id| !plan.instances.contains_key(id)) {
                // What has just been put here may need it.
                return Ok(false);
            }
            let change = EndLease { machine: &self.machine, owner: &self.machine, reserved };
            Ok::<_, Failure>(self.editor.edit("", &self.author, &change).await?.0)
        };
        ended.await.unwrap_or_else(|failure| {
            tracing::debug!(why = %failure.why, "the lease of this machine stays for a moment");
            false
        })
    }

    /// Does what is next for the lease. Returns how long there is nothing more to do.
    async fn tend(&self, tenure: &mut LeaseHolder) -> Duration {
        match tenure.next() {
            LeaseAction::Look => {
                let key = keys::lease(&self.machine);
                match photon_records::read::<LeaseRecord>(self.editor.store(), &key).await {
                    Ok(found) => {
                        let (version, record) = found.unwrap_or_default();
                        tenure.found(version, record.owner == self.machine);
                        Duration::ZERO
                    }
                    Err(error) => lost(&error),
                }
            }
            LeaseAction::EndGuests => match self.hypervisor.end_leased().await {
                Ok(()) => {
                    tenure.ended_guests();
                    Duration::ZERO
                }
                Err(error) => {
                    tracing::error!(%error, "could not stop guests that may be running elsewhere; retrying");
                    RETRY
                }
            },
            LeaseAction::Write(version) => self.write_lease(tenure, version).await,
        }
    }

    async fn write_lease(&self, tenure: &mut LeaseHolder, version: Version) -> Duration {
        // Without a clock, nothing may run that depends on it.
        let Ok(began) = since_boot() else { return RETRY };
        let written = async {
            let value = encode(&LeaseRecord::new(&self.machine))?;
            self.editor.store().commit(Commit::put(&keys::lease(&self.machine), value, version)).await
        };
        match timeout(WRITTEN_WITHIN, written).await {
            Ok(Ok(version)) => tenure.wrote(version, began),
            Ok(Err(error)) => {
                tenure.failed();
                return if matches!(error, StoreError::Conflict(_)) { Duration::ZERO } else { lost(&error) };
            }
            Err(_elapsed) => {
                tenure.failed();
                return Duration::ZERO;
            }
        }
        if let Err(error) = self.hypervisor.lease(tenure.until()).await {
            tracing::error!(%error, "leased guests will stop soon, because their guards cannot be given the renewed lease");
            return RETRY;
        }
        self.lease.0.send_replace(tenure.until());
        let passed = since_boot().map_or(WRITE_EVERY, |now| now.saturating_sub(began));
        WRITE_EVERY.saturating_sub(passed)
    }
}

/// The store does not answer.
fn lost(error: &StoreError) -> Duration {
    let (error, seconds) = (chain(error), HOLDS.as_secs());
    tracing::warn!(%error, seconds, "could not renew this node's lease; recoverable guests will stop if this persists");
    RETRY
}
