//! Does what comes next for an instance, and notes what has become of it.

use std::{pin::pin, time::Instant};

use futures::{FutureExt as _, future::join_all};
use photon_runtime::errors::chain;

use super::Worker;
use crate::{
    hypervisor::{Activity, Guest, GuestExit},
    plan::Instance,
    reconciler::{
        backoff::Failure,
        job::Job,
        messages,
        observed::Made,
        run::Run,
        steps::{Next, Step, next},
    },
};

impl Worker {
    /// Does what can be done now. Returns whether nothing has failed.
    pub(super) async fn work(&mut self, steps: Vec<Step>) -> bool {
        self.tell_busy(&steps);
        let Some(outcomes) = self.carry_out(&steps).await else { return true };
        if steps.iter().any(|step| matches!(step, Step::Migrate | Step::SettleMigration | Step::Activate)) {
            self.look_at_guest().await;
        }
        let mut failures = Vec::new();
        for (step, outcome) in steps.into_iter().zip(outcomes) {
            match outcome {
                Ok(made) => self.note(step, made).await,
                Err(failure) => {
                    tracing::warn!(instance = %self.id, ?step, why = %failure.why, "could not reconcile an instance");
                    failures.push(failure);
                    self.observed.copies.doubt();
                    if let Step::FillCopy(id) = step {
                        self.observed
                            .done
                            .retain(|done| !matches!(done, Step::SendSnapshots(sent, _) if *sent == id));
                    }
                    if step == Step::Start {
                        self.observed.doubt();
                    }
                }
            }
        }
        let is_well = failures.is_empty();
        if !is_well {
            self.fail(failures);
        }
        is_well
    }

    /// Does steps at the same time. `None`: they were broken off, as nobody wants them any more.
    async fn carry_out(&mut self, steps: &[Step]) -> Option<Vec<Result<Made, Failure>>> {
        let Self { id, tools, wishes, instance, observed, guest, .. } = self;
        let (tools, observed) = (&**tools, &*observed);
        let latest = wishes.clone();
        let job = Job {
            wishes: &latest,
            id: *id,
            tools,
            instance: instance.as_ref(),
            observed,
            guest: guest.as_ref(),
        };
        let mut outcomes = pin!(join_all(steps.iter().map(|step| job.carry_out(*step))));
        if !steps.iter().all(|step| step.is_preparation()) {
            return Some(outcomes.await);
        }
        loop {
            tokio::select! {
                done = &mut outcomes => return Some(done),
                () = tools.leaving.cancelled() => return None,
                Ok(()) = wishes.changed() => {
                    let wish = wishes.borrow().clone();
                    match next(wish.as_deref(), observed, Instant::now()) {
                        Next::Do(wanted) if steps.iter().any(|step| wanted.contains(step)) => {}
                        _ => return None,
                    }
                }
            }
        }
    }

    /// A step was done.
    async fn note(&mut self, step: Step, made: Made) {
        if let Made::Guest(guest) = &made {
            self.welcome(guest.clone(), step == Step::Find).await;
        }
        self.observed.after(step, made, self.instance.as_deref(), Instant::now());
        if step == Step::SwitchOff
            && let Some(guest) = &self.guest
        {
            self.observed.past.is_clean = guest.has_kept_copies().await;
        }
    }

    /// A guest runs, or has run: one that was found may have ended since somebody has looked.
    async fn welcome(&mut self, guest: Guest, is_found: bool) {
        let ending = guest.ended().now_or_never().filter(|_| is_found);
        let is_paused =
            is_found && matches!(guest.activity().await, Ok(Activity::Paused | Activity::IoError));
        let (order, now) = (guest.order(), Instant::now());
        let is_paused = is_paused || (!is_found && order.begins_paused);
        let is_fresh = !is_found && order.begins_paused && self.observed.past.is_clean;
        self.observed.past.is_clean &= ending == Some(GuestExit::SwitchedOff);
        if self.written.as_ref().is_some_and(|past| past.is_clean) || is_fresh {
            // Before its disks have copies: a new process would take these for as good as its disks.
            self.write_down().await;
        }
        let is_fresh = is_fresh && self.written.as_ref() == Some(&self.observed.past);
        match guest.pairs().await {
            Ok(pairs) => self.observed.copies.begin(pairs),
            Err(_silent) => self.observed.copies.doubt(),
        }
        let observed = &mut self.observed;
        let stands = !is_found && order.begins_paused;
        observed.begin(Run {
            stands,
            is_fresh,
            is_departing: guest.is_departing(),
            awaited_migration: guest.awaited_migration(),
            ..Run::new(order, is_paused, now)
        });
        match ending {
            None => observed.nics.extend(order.nics.iter().map(|nic| (nic.port, nic.clone()))),
            Some(ending) if observed.past.runs => {
                tracing::info!(instance = %self.id, ?ending, "a guest has ended while nobody looked");
                // What was made real last is what has ended, whatever is wanted now.
                observed.end(ending, (observed.past.generation, order.restarts), now);
                self.tools.tally.ended(observed, now);
            }
            Some(_known) => observed.run = None,
        }
        self.tools.guests.put(self.id, guest.clone());
        self.guest = Some(guest);
    }

    /// Some steps were not done.
    fn fail(&mut self, failures: Vec<Failure>) {
        let now = Instant::now();
        self.backoff.note(failures, now);
        if let Some(instance) = &self.instance {
            self.tools.reports.tell(self.id, messages::failed(instance, &self.observed, &self.backoff, now));
        }
    }

    pub(super) fn tell_busy(&self, doing: &[Step]) {
        let now = Instant::now();
        // Whoever has heard that it has failed hears nothing else before it works.
        if let Some(instance) = self.instance.as_ref().filter(|_| !self.backoff.is_given_up(now)) {
            self.tools.reports.tell(self.id, messages::busy(instance, &self.observed, doing, now));
        }
    }

    /// Looks at what the guest does. One that has ended says nothing, and is noticed in a moment.
    pub(super) async fn look_at_guest(&mut self) {
        let (Some(run), Some(guest)) = (&mut self.observed.run, &self.guest) else { return };
        (run.is_departing, run.awaited_migration) = (guest.is_departing(), guest.awaited_migration());
        if let Ok(activity) = guest.activity().await {
            (run.is_paused, run.has_io_error) =
                (activity != Activity::Running, activity == Activity::IoError && !guest.is_torn());
            run.is_unbootable = guest.is_unbootable().await.unwrap_or(run.is_unbootable);
        }
        guest.thaw().await;
    }

    /// Looks at how the copies of its disks are doing, if that may have changed. A guest whose copy has failed stands.
    pub(super) async fn look_at_copies(&mut self) {
        let Self { id, observed, guest, .. } = self;
        let (Some(run), Some(guest)) = (&mut observed.run, &*guest) else { return };
        if !guest.is_torn() && !observed.copies.are_changing() {
            return;
        }
        match guest.pairs().await {
            Ok(pairs) => observed.copies.see(pairs),
            Err(problem) => {
                tracing::debug!(instance = %id, error = %chain(&problem), "nobody can say how the copies of its disks are doing");
            }
        }
        if let Ok(activity) = guest.activity().await {
            run.is_paused = activity != Activity::Running;
        }
    }

    /// Does what is next for the copies of its disks, if there is anything. That keeps it from nothing, and is told only in passing.
    pub(super) async fn care_for_copies(&mut self, instance: &Instance) -> bool {
        let now = Instant::now();
        let run = self.observed.run.as_ref().filter(|run| !run.is_paused);
        let Some(step) = run.and_then(|run| self.observed.copies.beside(instance, run, now)) else {
            return false;
        };
        for outcome in self.carry_out(&[step]).await.into_iter().flatten() {
            match outcome {
                Ok(made) => self.note(step, made).await,
                Err(Failure { why, .. }) => {
                    tracing::info!(instance = %self.id, ?step, %why, "a disk has no copy at another machine yet");
                    self.observed.copies.fail(why, Instant::now());
                }
            }
        }
        true
    }
}
