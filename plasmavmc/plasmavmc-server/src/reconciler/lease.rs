//! Renews this node's lease while it has leased instances. [`crate::leases`] explains how this prevents an
//! instance from running twice.

use std::{sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Version, encode};
use parking_lot::Mutex;
use photon_runtime::{errors::chain, next_tick};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{backoff::Failure, job::NodeServices};
use crate::{
    editor::{Editor, EndLease},
    hypervisor::{LeaseFile, since_boot},
    leases::{LeaseAction, LeaseHolder, RENEW_INTERVAL},
    metadata::{
        keys,
        leases::LeaseRecord,
        records::{InstanceRecord, ReservedRecord},
    },
    plan::Plan,
};

/// A write is abandoned after this time or a quarter of the fencing time, because a retry may be faster.
const WRITE_TIMEOUT_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between checks that each guest's guard process is running.
const GUARD_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval while the node needs no lease. A leased guest may still be adopted.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A leased guest is not started if the lease expires within this time.
const START_MARGIN: Duration = Duration::from_secs(2);
/// How long a process that is still starting may renew the lease.
const STARTUP_TIME_MAX: Duration = Duration::from_mins(1);

/// This node's lease.
#[derive(Debug)]
pub(super) struct Lease {
    configured_time: Duration,
    /// The state after this process's last renewal. `None` while the lease's record may be missing.
    renewed: Mutex<Option<LeaseHolder>>,
}

impl Lease {
    pub(super) fn new(configured_time: Duration) -> Self {
        Self { configured_time, renewed: Mutex::new(None) }
    }

    /// Returns whether the lease has enough time left to start a leased guest.
    pub(super) fn is_valid(&self) -> bool {
        let expires_at = self.renewed.lock().as_ref().map_or(Duration::ZERO, LeaseHolder::expires_at);
        since_boot().is_ok_and(|now| now + START_MARGIN < expires_at)
    }

    /// Returns whether the lease is shorter than configured.
    pub(super) fn is_limited(&self) -> bool {
        self.renewed.lock().as_ref().is_some_and(|holder| holder.fencing_time() < self.configured_time)
    }

    /// Keeps leased guests from starting until the next renewal.
    fn invalidate(&self) {
        *self.renewed.lock() = None;
    }
}

/// Renews an earlier process's lease until this value is dropped or the desired state is loaded, because starting
/// on a busy node can outlast the lease.
///
/// A lost lease is not reacquired. A process that hangs or keeps failing at startup must not prevent a failover,
/// so this is limited to the first attempt and to [`STARTUP_TIME_MAX`].
pub(super) struct StartupRenewal(JoinSet<()>);

impl StartupRenewal {
    pub(super) fn spawn(
        inherited: Option<LeaseFile>,
        node: &str,
        editor: &Editor,
        fencing_time: Duration,
    ) -> Self {
        let mut task = JoinSet::new();
        if let Some(file) = inherited
            && file.begin_startup()
        {
            let node = node.to_owned();
            let editor = editor.clone();
            task.spawn(async move {
                let lease = Lease::new(fencing_time);
                let writer = LeaseWriter { node: &node, editor: &editor, file, lease: &lease };
                let _elapsed = timeout(STARTUP_TIME_MAX, writer.renew_until_lost()).await;
            });
        }
        Self(task)
    }
}

/// Spawns the tasks that renew the lease and check the guards of leased guests. Dropping the returned set
/// stops them.
pub(super) fn spawn_tasks(
    services: &Arc<NodeServices>,
    plans: watch::Receiver<Arc<Plan>>,
    startup: StartupRenewal,
) -> JoinSet<()> {
    services.hypervisor.lease_file().finish_startup();
    let mut tasks = JoinSet::new();
    tasks.spawn(maintain_lease(Arc::clone(services), plans.clone(), startup));
    let services = Arc::clone(services);
    tasks.spawn(async move {
        loop {
            for guest in services.guests.all() {
                if let Err(error) = guest.ensure_is_guarded().await {
                    tracing::warn!(%error, "cannot determine whether a guest's guard is running");
                }
            }
            let plan = Arc::clone(&plans.borrow());
            let interval =
                if services.needs_lease(&plan) { GUARD_CHECK_INTERVAL } else { IDLE_CHECK_INTERVAL };
            next_tick(interval).await;
        }
    });
    tasks
}

async fn maintain_lease(
    services: Arc<NodeServices>,
    mut plans: watch::Receiver<Arc<Plan>>,
    mut startup: StartupRenewal,
) {
    services.editor.store().opened().await;
    drop(plans.wait_for(|plan| plan.version > Version::ABSENT).await);
    startup.0.shutdown().await;
    let mut holder = LeaseHolder::new(services.lease.configured_time);
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        if services.needs_lease(&plan) || !services.release_lease(&plan).await {
            let delay = services.advance_lease(&mut holder).await;
            sleep(delay).await;
            continue;
        }
        services.hypervisor.lease_file().remove();
        holder = LeaseHolder::new(services.lease.configured_time);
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
            // The release may succeed unnoticed, and another node may then recreate a shorter lease.
            self.lease.invalidate();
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
        let file = self.hypervisor.lease_file();
        let writer = LeaseWriter { node: &self.node, editor: &self.editor, file, lease: &self.lease };
        match holder.next_action() {
            LeaseAction::Read => writer.read(holder).await,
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
            LeaseAction::Write(version) => writer.write(holder, version).await,
        }
    }
}

/// Reads and writes this node's lease. Each step returns the delay until the following one.
struct LeaseWriter<'a> {
    node: &'a str,
    editor: &'a Editor,
    file: LeaseFile,
    lease: &'a Lease,
}

impl LeaseWriter<'_> {
    async fn renew_until_lost(&self) {
        self.editor.store().opened().await;
        let mut holder = LeaseHolder::new(self.lease.configured_time);
        loop {
            let delay = match holder.next_action() {
                LeaseAction::Read => self.read(&mut holder).await,
                LeaseAction::Write(version) => self.write(&mut holder, version).await,
                LeaseAction::KillGuests => return,
            };
            sleep(delay).await;
        }
    }

    async fn read(&self, holder: &mut LeaseHolder) -> Duration {
        let key = keys::lease(self.node);
        let stored = match photon_records::read::<LeaseRecord>(self.editor.store(), &key).await {
            Ok(stored) => stored,
            Err(error) => return on_store_error(&error, holder),
        };
        let Ok(now) = since_boot() else { return RETRY_DELAY };
        let (version, lease) = stored.unzip();
        let own_duration = lease.filter(|lease| lease.owner == self.node).map(|lease| lease.duration);
        if own_duration.is_none() {
            self.lease.invalidate();
        }
        holder.on_read(version.unwrap_or(Version::ABSENT), own_duration, now);
        Duration::ZERO
    }

    async fn write(&self, holder: &mut LeaseHolder, version: Version) -> Duration {
        // Without a clock the expiry cannot be enforced, so leased guests must not run.
        let Ok(started_at) = since_boot() else { return RETRY_DELAY };
        if self.editor.features().is_open() {
            holder.on_cloud_upgraded();
        }
        let record =
            LeaseRecord { owner: self.node.to_owned(), duration: holder.duration_to_record(started_at) };
        let commit = async {
            let value = encode(&record)?;
            self.editor.store().commit(Commit::put(&keys::lease(self.node), value, version)).await
        };
        match timeout(WRITE_TIMEOUT_MAX.min(holder.fencing_time() / 4), commit).await {
            Ok(Ok(version)) => holder.on_write(version, started_at),
            Ok(Err(error)) => {
                holder.on_write_failure();
                return if matches!(error, StoreError::Conflict(_)) {
                    Duration::ZERO
                } else {
                    on_store_error(&error, holder)
                };
            }
            Err(_elapsed) => {
                tracing::warn!("the renewal of this node's lease timed out; retrying");
                holder.on_write_failure();
                return Duration::ZERO;
            }
        }
        if let Err(error) = self.file.write(holder.expires_at()).await {
            tracing::error!(%error, "leased guests will stop soon, because their guards cannot be given the renewed lease");
            return RETRY_DELAY;
        }
        *self.lease.renewed.lock() = Some(holder.clone());
        let elapsed = since_boot().map_or(RENEW_INTERVAL, |now| now.saturating_sub(started_at));
        RENEW_INTERVAL.saturating_sub(elapsed)
    }
}

/// Logs a store error and returns the retry delay.
fn on_store_error(error: &StoreError, holder: &LeaseHolder) -> Duration {
    let error = chain(error);
    let seconds = holder.fencing_time().as_secs();
    tracing::warn!(%error, seconds, "could not renew this node's lease; recoverable guests will stop if this persists");
    RETRY_DELAY
}
