//! Executes an instance's steps and applies their results to the observed state.

use std::{
    future::pending,
    pin::pin,
    time::{Duration, Instant},
};

use futures::{FutureExt as _, future::join_all};
use photon_runtime::errors::chain;

use super::Worker;
use crate::{
    hypervisor::{Activity, Guest, GuestExit, MirrorState},
    io_limits::IoLimits,
    plan::Instance,
    reconciler::{
        backoff::Failure,
        job::Job,
        messages,
        observed::StepOutput,
        run::Run,
        steps::{Next, Step, next},
    },
};

impl Worker {
    /// Executes `steps` and records their results. Returns `false` if any failed.
    pub(super) async fn run_steps(&mut self, steps: Vec<Step>) -> bool {
        self.report_busy(&steps);
        let Some(outcomes) = self.execute(&steps).await else { return true };
        if steps.iter().any(|step| matches!(step, Step::Migrate | Step::SettleMigration | Step::Activate)) {
            self.poll_guest().await;
        }
        let mut failures = Vec::new();
        for (step, outcome) in steps.into_iter().zip(outcomes) {
            match outcome {
                Ok(output) => self.apply_output(step, output).await,
                Err(failure) => {
                    tracing::warn!(instance = %self.id, ?step, why = %failure.reason, "could not reconcile an instance");
                    failures.push(failure);
                    self.observed.replication.mark_stale();
                    if let (Step::LimitIo, Some(run)) = (step, &mut self.observed.run) {
                        run.io_limits = None;
                    }
                    if step == Step::Start {
                        self.observed.invalidate();
                    }
                }
            }
        }
        let succeeded = failures.is_empty();
        if !succeeded {
            self.report_failures(failures);
        }
        succeeded
    }

    /// Executes steps concurrently. Returns `None` if they were cancelled by a shutdown or are no longer
    /// needed.
    async fn execute(&mut self, steps: &[Step]) -> Option<Vec<Result<StepOutput, Failure>>> {
        let Self { id, services, desired, instance, observed, guest, transfers, .. } = self;
        let services = &**services;
        let observed = &*observed;
        let latest = desired.clone();
        let job = Job {
            desired: &latest,
            id: *id,
            services,
            instance: instance.as_ref(),
            observed,
            guest: guest.as_ref(),
            transfers,
        };
        let mut outcomes = pin!(join_all(steps.iter().map(|step| job.execute(*step))));
        if !steps.iter().all(|step| step.is_preparation()) {
            return Some(outcomes.await);
        }
        let mut mirror_failed = pin!(async {
            match job.guest.filter(|guest| !guest.has_failed_mirror()) {
                Some(guest) => guest.wait_for_mirror_failure().await,
                None => pending().await,
            }
        });
        loop {
            tokio::select! {
                // The guest is paused until the replica is detached.
                () = &mut mirror_failed => return None,
                results = &mut outcomes => return Some(results),
                () = services.shutdown.cancelled() => return None,
                Ok(()) = desired.changed() => {
                    let updated = desired.borrow().clone();
                    match next(updated.as_deref(), observed, Instant::now()) {
                        Next::Do(planned) if steps.iter().any(|step| planned.contains(step)) => {}
                        _ => return None,
                    }
                }
            }
        }
    }

    /// Applies a successful step's output to the observed state.
    async fn apply_output(&mut self, step: Step, output: StepOutput) {
        if let StepOutput::Guest(guest) = &output {
            self.track_guest(guest.clone(), step == Step::Find).await;
        }
        if step == Step::Start {
            let delay = Duration::from_secs(self.observed.history.lifecycle.start_delay_s.into());
            self.services.start_order.end_turn(self.id, Instant::now() + delay);
        }
        let mirrors = &self.observed.replication.mirrors;
        let is_replica_lost =
            matches!(step, Step::PartCopy(id) if mirrors.get(&id) == Some(&MirrorState::Failed));
        self.observed.apply_step(step, output, self.instance.as_deref(), Instant::now());
        if is_replica_lost {
            self.observed.replication.on_replica_lost(Instant::now());
        }
        if matches!(step, Step::PartCopy(_) | Step::CountCopy(_) | Step::GrowDisk(_)) {
            // A failed write may have paused the guest since it was last polled.
            self.observed.replication.mark_stale();
        }
        if matches!(step, Step::TakeSnapshot(_) | Step::DropSnapshot(_)) {
            // These steps detach replicas, and leave the guest paused if one cannot be attached again.
            self.observed.replication.mark_stale();
        }
        if step == Step::SwitchOff
            && let Some(guest) = &self.guest
        {
            self.observed.history.is_clean =
                guest.exited_in_sync().await && self.observed.replication.is_fully_mirrored();
        }
    }

    /// Starts tracking a started or adopted guest. An adopted guest may already have exited.
    async fn track_guest(&mut self, guest: Guest, is_adopted: bool) {
        let exit = guest.wait_for_exit().now_or_never().filter(|_| is_adopted);
        let is_paused =
            is_adopted && matches!(guest.activity().await, Ok(Activity::Paused | Activity::IoError));
        let spec = guest.spec();
        let now = Instant::now();
        let is_paused = is_paused || (!is_adopted && spec.begins_paused);
        let is_fresh = !is_adopted && spec.begins_paused && self.observed.history.is_clean;
        self.observed.history.is_clean &= exit == Some(GuestExit::SwitchedOff);
        if self.persisted_history.as_ref().is_some_and(|history| history.is_clean) || is_fresh {
            // Clear `is_clean` in the journal before attaching replicas, or a new process would assume that
            // they match the disks.
            self.write_journal().await;
        }
        let is_fresh = is_fresh && self.persisted_history.as_ref() == Some(&self.observed.history);
        match guest.mirror_states().await {
            Ok(mirrors) => self.observed.replication.reset(mirrors),
            Err(_error) => self.observed.replication.mark_stale(),
        }
        let platform = guest.platform().await.ok();
        let observed = &mut self.observed;
        let has_never_run = !is_adopted && spec.begins_paused;
        observed.on_guest_start(Run {
            platform,
            has_never_run,
            is_fresh,
            io_limits: (!is_adopted).then(IoLimits::default),
            is_departing: guest.is_departing(),
            awaited_migration: guest.awaited_migration(),
            ..Run::new(spec, is_paused, now)
        });
        match exit {
            None => observed.nics.extend(spec.nics.iter().map(|nic| (nic.port, nic.clone()))),
            Some(exit) if observed.history.runs => {
                tracing::info!(instance = %self.id, ending = ?exit, "a guest exited while it was not being monitored");
                // Attribute the exit to the last applied generation, not to the currently desired one.
                observed.on_guest_exit(exit, (observed.history.generation, spec.restarts), now);
                self.services.metrics.record_exit(observed, now);
            }
            Some(_handled) => observed.run = None,
        }
        self.services.guests.put(self.id, guest.clone());
        self.guest = Some(guest);
    }

    /// Updates the backoff and reports the failure.
    fn report_failures(&mut self, failures: Vec<Failure>) {
        let now = Instant::now();
        self.backoff.record_failures(failures, now);
        if self.backoff.should_report_failure(now) {
            self.services.start_order.end_turn(self.id, now);
        }
        if let Some(instance) = &self.instance {
            self.services
                .reports
                .set_status(self.id, messages::failed(instance, &self.observed, &self.backoff, now));
        }
    }

    pub(super) fn report_busy(&self, active_steps: &[Step]) {
        let now = Instant::now();
        // Once a failure is reported, it stays visible until a retry succeeds.
        if let Some(instance) = self.instance.as_ref().filter(|_| !self.backoff.should_report_failure(now)) {
            self.services
                .reports
                .set_status(self.id, messages::busy(instance, &self.observed, active_steps, now));
        }
    }

    /// Refreshes the guest's run state. An exited guest does not respond, and the next loop iteration detects
    /// its exit.
    pub(super) async fn poll_guest(&mut self) {
        let (Some(run), Some(guest)) = (&mut self.observed.run, &self.guest) else { return };
        run.is_departing = guest.is_departing();
        run.awaited_migration = guest.awaited_migration();
        if let Ok(activity) = guest.activity().await {
            run.is_paused = activity != Activity::Running;
            run.has_io_error = activity == Activity::IoError && !guest.has_failed_mirror();
            run.is_unbootable = guest.is_unbootable().await.unwrap_or(run.is_unbootable);
        }
        guest.thaw().await;
    }

    /// Refreshes the mirror states if they may have changed. Also refreshes the run state, because a mirror
    /// failure pauses the guest.
    pub(super) async fn poll_mirrors(&mut self) {
        let Self { id, observed, guest, .. } = self;
        let (Some(run), Some(guest)) = (&mut observed.run, &*guest) else { return };
        if !guest.has_failed_mirror() && !observed.replication.needs_polling() {
            return;
        }
        match guest.mirror_states().await {
            Ok(mirrors) => observed.replication.set_mirrors(mirrors),
            Err(error) => {
                tracing::debug!(instance = %id, error = %chain(&error), "cannot query the state of the disk mirrors");
            }
        }
        if let Ok(activity) = guest.activity().await {
            run.is_paused = activity != Activity::Running;
        }
    }

    pub(super) fn poll_transfers(&mut self) {
        let replication = &mut self.observed.replication;
        let instance = self.instance.as_deref().filter(|_| self.observed.run.is_some());
        let is_in_sync = |disk| instance.is_some_and(|instance| replication.is_in_sync(instance, disk));
        replication.transfers = self.transfers.poll(instance, is_in_sync);
        replication.may_replace_replicas = self.services.editor.hosts().all_replicate_snapshots();
    }

    /// Runs the next background replication step, and returns whether there was one. A failure does not block
    /// the instance and shows only in its status message.
    pub(super) async fn run_replication_step(&mut self, instance: &Instance) -> bool {
        let now = Instant::now();
        let run = self.observed.run.as_ref().filter(|run| !run.is_paused);
        let Some(step) = run.and_then(|run| self.observed.replication.background_step(instance, run, now))
        else {
            return false;
        };
        for outcome in self.execute(&[step]).await.into_iter().flatten() {
            match outcome {
                Ok(output) => self.apply_output(step, output).await,
                Err(Failure { reason, .. }) => {
                    tracing::info!(instance = %self.id, ?step, why = %reason, "a disk has no replica on another node yet");
                    self.observed.replication.fail(reason, Instant::now());
                }
            }
        }
        true
    }
}
