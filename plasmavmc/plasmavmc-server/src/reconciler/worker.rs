//! The reconciliation loop of one instance. On every event it compares the desired and observed state,
//! executes the next steps and reports the status.

mod execute;

use std::{
    future::pending,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use photon_runtime::errors::chain;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;
use uuid::Uuid;

use super::{
    assignment::Assignment,
    backoff::Backoff,
    job::NodeServices,
    journal::History,
    messages,
    observed::ObservedState,
    snapshot_transfers::SnapshotTransfers,
    steps::{Next, Step, has_powered_itself_off, next},
};
use crate::{
    hypervisor::Guest,
    metadata::records::{Power, RestoreProgress, RestoreRecord},
    plan::Instance,
};

/// Interval between polls of a settled guest's state. A guest pauses by itself when its disk is full.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The poll interval while a replica is synchronizing or the host is shutting down.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before reading the store again when the desired state could not be determined.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delay after a failed step while a replica has failed.
const DETACH_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Delay before retrying an instance's removal after a permanent failure.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(30);

/// An instance's entry in the plan, or `None` if the plan does not contain it.
pub(super) type DesiredInstance = Option<Arc<Instance>>;

/// Reconciles one instance.
#[derive(Debug)]
pub(super) struct Worker {
    id: Uuid,
    services: Arc<NodeServices>,
    desired: watch::Receiver<DesiredInstance>,
    /// The desired state being reconciled. `None` if the store does not assign the instance to this node.
    instance: DesiredInstance,
    observed: ObservedState,
    guest: Option<Guest>,
    transfers: SnapshotTransfers,
    backoff: Backoff,
    /// The history last written to the journal, if any.
    persisted_history: Option<History>,
}

impl Worker {
    /// Creates a worker. `may_be_running` is true if the instance may already have a guest.
    pub(super) fn new(
        id: Uuid,
        services: Arc<NodeServices>,
        desired: watch::Receiver<DesiredInstance>,
        may_be_running: bool,
    ) -> Self {
        let persisted_history = services.journal.read(id);
        let history = persisted_history.clone().unwrap_or_default();
        let observed =
            ObservedState { is_guest_unknown: may_be_running, history, ..ObservedState::default() };
        Self {
            id,
            services,
            desired,
            instance: None,
            observed,
            guest: None,
            transfers: SnapshotTransfers::default(),
            backoff: Backoff::default(),
            persisted_history,
        }
    }

    /// Runs until the instance is removed from this node or the process shuts down. Drops `adoption_token`
    /// after the first attempt to adopt a guest.
    pub(super) async fn run(mut self, adoption_token: Option<TaskTrackerToken>) {
        if self.observed.is_guest_unknown {
            self.run_steps(vec![Step::Find]).await;
        }
        drop(adoption_token);
        while !self.services.shutdown.is_cancelled() {
            self.detect_exit().await;
            self.poll_mirrors().await;
            if self.services.host_shutdown.is_requested() {
                self.shut_down().await;
                continue;
            }
            if !self.refresh_desired().await {
                self.wait(Some(STORE_RETRY_DELAY)).await;
                continue;
            }
            self.poll_transfers();
            self.observed.holds_lease = self.services.lease.is_valid();
            self.observed.awaits_turn = self.services.start_order.must_wait(self.id, Instant::now());
            match next(self.instance.as_deref(), &self.observed, Instant::now()) {
                Next::Do(steps) => {
                    let awaits_guest =
                        steps.iter().all(|step| matches!(step, Step::RemoveDisk(_) | Step::RemoveNic(_)));
                    if !self.run_steps(steps).await {
                        // A guest may never release a device, which must not keep its replicas from catching up.
                        if awaits_guest && let Some(instance) = self.instance.clone() {
                            self.run_replication_step(&instance).await;
                        }
                        let is_being_removed =
                            self.instance.as_ref().is_none_or(|instance| instance.record().is_going);
                        // A removal must finish eventually, so retry it even after a permanent failure.
                        let delay = self
                            .backoff
                            .retry_delay()
                            .or_else(|| is_being_removed.then_some(REMOVAL_RETRY_DELAY));
                        // The guest is paused until the replica is detached.
                        self.wait(if self.has_failed_mirror() { Some(DETACH_RETRY_DELAY) } else { delay })
                            .await;
                    }
                }
                Next::Wait(delay) => {
                    self.report_busy(&[]);
                    self.wait(Some(delay)).await;
                }
                Next::Settled => self.settle().await,
                Next::Removed => return self.finish_removal().await,
            }
        }
    }

    fn has_failed_mirror(&self) -> bool {
        self.observed.run.is_some() && self.guest.as_ref().is_some_and(Guest::has_failed_mirror)
    }

    /// Updates the observed state if the guest has exited on its own.
    async fn detect_exit(&mut self) {
        let (Some(run), Some(guest)) = (&self.observed.run, &self.guest) else { return };
        let Some(exit) = guest.wait_for_exit().now_or_never() else { return };
        let exit = self.services.hung_guests.explain(self.id, exit);
        self.observed.history.is_clean =
            guest.exited_in_sync().await && self.observed.replication.is_fully_mirrored();
        tracing::info!(instance = %self.id, ending = ?exit, "a guest has exited");
        let record = self.instance.as_ref().map(|instance| instance.record());
        let desired = record.map_or((0, run.restarts), |record| (record.generation, record.restarts));
        let now = Instant::now();
        self.observed.on_guest_exit(exit, desired, now);
        self.services.metrics.record_exit(&self.observed, now);
    }

    /// Runs one round of a host shutdown: presses the power button of a running guest once those that started later
    /// have exited, and starts no new one.
    async fn shut_down(&mut self) {
        // Otherwise the next process would treat the exit as the guest's own power-off and leave it off.
        self.observed.history.runs = false;
        if self.instance.is_some() {
            self.write_journal().await;
        }
        if let (Some(run), Some(instance)) = (&self.observed.run, &self.instance) {
            let blocking = self.observed.replication.blocking_steps(instance, run);
            let is_running = |id| self.services.guests.get(id).is_some_and(|guest| !guest.has_exited());
            if !blocking.is_empty() {
                self.run_steps(blocking).await;
            } else if !self.services.start_order.successors(self.id).into_iter().any(is_running) {
                self.run_steps(vec![Step::PressPowerButton]).await;
            }
        }
        self.wait(Some(FAST_POLL_INTERVAL)).await;
    }

    /// Updates the desired state, and returns whether it could be determined. Reads the store directly if the
    /// cached instance is missing or older than the observed state.
    async fn refresh_desired(&mut self) -> bool {
        let desired = self.desired.borrow_and_update().clone();
        if desired.as_ref().is_some_and(|instance| !self.observed.is_ahead_of(instance.record())) {
            self.set_desired(desired);
            return true;
        }
        match (self.services.read_assignment(self.id).await, desired) {
            (Ok(Assignment::Gone), _) => self.set_desired(None),
            (Ok(Assignment::Local(record)), Some(instance)) if *record == *instance.record() => {
                tracing::warn!(instance = %self.id, "an instance's journal is ahead of its records");
                self.observed.rewind_to(&record);
                self.set_desired(Some(instance));
            }
            (Ok(_), _) => return false,
            (Err(error), _) => {
                tracing::debug!(instance = %self.id, error = %chain(&error), "cannot determine the instance's desired state");
                return false;
            }
        }
        true
    }

    /// Switches to a new desired state, if it differs from the current one.
    fn set_desired(&mut self, desired: DesiredInstance) {
        let is_same = match (&self.instance, &desired) {
            (Some(previous), Some(current)) => Arc::ptr_eq(previous, current),
            (previous, current) => previous.is_none() && current.is_none(),
        };
        if is_same {
            return;
        }
        self.backoff.reset();
        if let Some(instance) = &desired {
            if self.persisted_history.is_none() && self.instance.is_none() {
                // Without a journal, it is unknown whether the last restore was done. Assume so, because
                // repeating it would lose later writes, unless a failover is known to have interrupted it.
                let completed = |restore: RestoreRecord| match restore.progress {
                    RestoreProgress::Interrupted => restore.count.saturating_sub(1),
                    _ => restore.count,
                };
                self.observed.history.restores = instance.record().restore.map_or(0, completed);
            }
            self.observed.history.lifecycle = instance.record().lifecycle;
            self.observed.on_desired_change(instance);
        }
        self.instance = desired;
    }

    /// Reports and journals that the desired state is reached, then runs a replication step or waits for the
    /// next event.
    async fn settle(&mut self) {
        let Some(instance) = self.instance.clone() else { return };
        let record = instance.record();
        self.backoff.reset();
        self.services.start_order.end_turn(self.id, Instant::now());
        let mut status = messages::settled(&instance, &self.observed);
        if status.reason.is_empty()
            && self.observed.run.is_some()
            && self.services.templates.has_booted(self.id)
        {
            messages::BOOTED_WITHOUT_TEMPLATE.clone_into(&mut status.reason);
        }
        if let Some(percent) = self.services.source_checks.percent(|id| instance.volumes.contains_key(id)) {
            status.percent = status.percent.max(percent);
        }
        self.services.reports.set_status(self.id, status);
        self.observed.history.generation = record.generation;
        self.observed.history.runs = self.observed.run.is_some();
        self.write_journal().await;
        if record.power != Power::Off
            && has_powered_itself_off(record, &self.observed)
            && let Err(error) = self.services.record_power_off(&instance).await
        {
            tracing::debug!(instance = %self.id, error = %chain(&error), "could not record that the guest has powered off");
        }
        if self.run_replication_step(&instance).await {
            return;
        }
        let is_copying =
            self.observed.replication.is_syncing() || self.observed.replication.is_sending_snapshots();
        let delay = if is_copying { FAST_POLL_INTERVAL } else { POLL_INTERVAL };
        // The replica may have failed during this pass, which `wait` would not notice.
        let delay = if self.has_failed_mirror() { DETACH_RETRY_DELAY } else { delay };
        let delay = self.observed.replication.retry_delay(Instant::now()).unwrap_or(delay).min(delay);
        if self.wait(Some(delay)).await {
            self.poll_guest().await;
        }
    }

    /// Waits until the cached records reflect the instance's removal, so that no new worker is started for
    /// it.
    async fn finish_removal(mut self) {
        self.services.reports.forget(self.id);
        while self.desired.borrow_and_update().is_some() {
            tokio::select! {
                () = self.services.shutdown.cancelled() => return,
                changed = self.desired.changed() => if changed.is_err() { return },
            }
            let has_returned = |instance: &Arc<Instance>| !instance.record().is_going;
            if self.desired.borrow().as_ref().is_some_and(has_returned) {
                return;
            }
        }
    }

    /// Persists the history for the next process, if it has changed.
    async fn write_journal(&mut self) {
        if self.persisted_history.as_ref() == Some(&self.observed.history) {
            return;
        }
        let services = Arc::clone(&self.services);
        let id = self.id;
        let history = self.observed.history.clone();
        match spawn_blocking(move || services.journal.write(id, &history).map(|()| history)).await {
            Ok(Ok(history)) => self.persisted_history = Some(history),
            Ok(Err(error)) => {
                tracing::warn!(instance = %id, %error, "could not write an instance's journal");
            }
            Err(_join_error) => {}
        }
    }

    /// Waits for a change of the desired state, a guest exit, a mirror failure, a shutdown or the timeout.
    /// Returns whether it timed out.
    async fn wait(&mut self, timeout: Option<Duration>) -> bool {
        let Self { services, desired, observed, guest, .. } = self;
        let running_guest = guest.as_ref().filter(|_guest| observed.run.is_some());
        let guest_exited = async {
            match running_guest {
                Some(guest) => drop(guest.wait_for_exit().await),
                None => pending().await,
            }
        };
        let mirror_failed = async {
            match running_guest.filter(|guest| !guest.has_failed_mirror()) {
                Some(guest) => guest.wait_for_mirror_failure().await,
                None => pending().await,
            }
        };
        let timed_out = async {
            match timeout {
                Some(timeout) => sleep(timeout).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = services.shutdown.cancelled() => false,
            Ok(()) = desired.changed() => false,
            () = guest_exited => false,
            () = services.host_shutdown.changed() => false,
            () = mirror_failed => false,
            () = timed_out => true,
        }
    }
}
