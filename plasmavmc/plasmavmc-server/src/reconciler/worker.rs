//! Looks after one instance: whatever happens, it compares what is wanted with what there is, does what comes next, and tells how that
//! goes.

mod work;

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
    backoff::Backoff,
    job::Tools,
    journal::History,
    live_read::LiveReader,
    messages,
    observed::ObservedState,
    steps::{Next, Step, is_at_rest, next},
};
use crate::{hypervisor::Guest, metadata::records::Power, plan::Instance};

/// Between two looks at what a guest does while nothing happens. One whose disk is full stops by itself.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The same while a copy of a disk is being filled.
const LOOK_OFTEN: Duration = Duration::from_secs(1);
/// Before the store is asked again for what a copy does not say.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Before the next attempt to end what does not seem to end.
const GO_AGAIN: Duration = Duration::from_secs(30);

/// An instance as the plan has it; `None`: it has none of this id.
pub(super) type DesiredInstance = Option<Arc<Instance>>;

/// Looks after one instance.
#[derive(Debug)]
pub(super) struct Worker {
    id: Uuid,
    tools: Arc<Tools>,
    wishes: watch::Receiver<DesiredInstance>,
    /// What it works by; `None`: the store has no such instance at this machine.
    instance: DesiredInstance,
    observed: ObservedState,
    guest: Option<Guest>,
    backoff: Backoff,
    /// What a new process will know; `None`: nothing.
    written: Option<History>,
}

impl Worker {
    /// Looks after an instance from now on. `may_run`: a guest of it may run already.
    pub(super) fn new(
        id: Uuid,
        tools: Arc<Tools>,
        wishes: watch::Receiver<DesiredInstance>,
        may_run: bool,
    ) -> Self {
        let written = tools.diary.read(id);
        let past = written.clone().unwrap_or_default();
        let observed = ObservedState { is_unsure: may_run, past, ..ObservedState::default() };
        Self {
            id,
            tools,
            wishes,
            instance: None,
            observed,
            guest: None,
            backoff: Backoff::default(),
            written,
        }
    }

    /// Goes on until nothing is left of the instance here, or until the process gives its guests up. `begun` is dropped after the first
    /// look for a guest.
    pub(super) async fn run(mut self, begun: Option<TaskTrackerToken>) {
        if self.observed.is_unsure {
            self.work(vec![Step::Find]).await;
        }
        drop(begun);
        while !self.tools.leaving.is_cancelled() {
            self.notice().await;
            self.look_at_copies().await;
            if self.tools.host_shutdown.is_requested() {
                self.shut_down().await;
                continue;
            }
            if !self.is_certain().await {
                self.wait(Some(ASK_EVERY)).await;
                continue;
            }
            self.observed.holds_lease = self.tools.lease.holds();
            match next(self.instance.as_deref(), &self.observed, Instant::now()) {
                Next::Do(steps) => {
                    if !self.work(steps).await {
                        let is_going =
                            self.instance.as_ref().is_none_or(|instance| instance.record().is_going);
                        // Whatever is to go has to go some day.
                        let pause = self.backoff.pause().or_else(|| is_going.then_some(GO_AGAIN));
                        self.wait(pause).await;
                    }
                }
                Next::Wait(pause) => {
                    self.tell_busy(&[]);
                    self.wait(Some(pause)).await;
                }
                Next::Settled => self.settle().await,
                Next::Over => return self.leave().await,
            }
        }
    }

    /// Notices when the guest has ended by itself.
    async fn notice(&mut self) {
        let (Some(run), Some(guest)) = (&self.observed.run, &self.guest) else { return };
        let Some(ending) = guest.ended().now_or_never() else { return };
        self.observed.past.is_clean = guest.has_kept_copies().await;
        tracing::info!(instance = %self.id, ?ending, "a guest has ended");
        let record = self.instance.as_ref().map(|instance| instance.record());
        let wanted = record.map_or((0, run.restarts), |record| (record.generation, record.restarts));
        let now = Instant::now();
        self.observed.end(ending, wanted, now);
        self.tools.tally.ended(&self.observed, now);
    }

    /// Asks the guest once more to switch itself off for its host, and starts none.
    async fn shut_down(&mut self) {
        // Otherwise the next process would think that the guest wants to stay off.
        self.observed.past.runs = false;
        if self.instance.is_some() {
            self.write_down().await;
        }
        if let (Some(run), Some(instance)) = (&self.observed.run, &self.instance) {
            let urgent = self.observed.copies.urgent(instance, run);
            self.work(if urgent.is_empty() { vec![Step::PressPowerButton] } else { urgent }).await;
        }
        self.wait(Some(LOOK_OFTEN)).await;
    }

    /// Finds out what is wanted. What the copy of the records does not have, or cannot have yet, the store itself has to say.
    async fn is_certain(&mut self) -> bool {
        let wish = self.wishes.borrow_and_update().clone();
        if wish.as_ref().is_some_and(|instance| !self.observed.is_ahead_of(instance.record())) {
            self.take(wish);
            return true;
        }
        match (self.tools.ask(self.id).await, wish) {
            (Ok(LiveReader::Gone), _) => self.take(None),
            (Ok(LiveReader::Here(record)), Some(instance)) if *record == *instance.record() => {
                tracing::warn!(instance = %self.id, "an instance's journal is ahead of its records");
                self.observed.go_back_to(&record);
                self.take(Some(instance));
            }
            (Ok(_), _) => return false,
            (Err(error), _) => {
                tracing::debug!(instance = %self.id, error = %chain(&error), "nobody can say what is wanted of it");
                return false;
            }
        }
        true
    }

    /// Works by this from now on.
    fn take(&mut self, wish: DesiredInstance) {
        let is_same = match (&self.instance, &wish) {
            (Some(before), Some(now)) => Arc::ptr_eq(before, now),
            (before, now) => before.is_none() && now.is_none(),
        };
        if is_same {
            return;
        }
        self.backoff.clear();
        if let Some(instance) = &wish {
            if self.written.is_none() && self.instance.is_none() {
                // Nobody knows whether disks were taken back before. They are not again, or what was written since would be lost.
                self.observed.past.restores = instance.record().restore.map_or(0, |restore| restore.count);
            }
            self.observed.renew(instance);
        }
        self.instance = wish;
    }

    /// Everything is as it is wanted. Waits until something happens.
    async fn settle(&mut self) {
        let Some(instance) = self.instance.clone() else { return };
        let record = instance.record();
        self.backoff.clear();
        let mut told = messages::settled(&instance, &self.observed);
        if told.reason.is_empty() && self.observed.run.is_some() && self.tools.templates.has_booted(self.id) {
            messages::BOOTED.clone_into(&mut told.reason);
        }
        self.tools.reports.tell(self.id, told);
        (self.observed.past.generation, self.observed.past.runs) =
            (record.generation, self.observed.run.is_some());
        self.write_down().await;
        if record.power != Power::Off
            && is_at_rest(record, &self.observed)
            && let Err(error) = self.tools.say_off(&instance).await
        {
            tracing::debug!(instance = %self.id, error = %chain(&error), "its record does not say yet that it is off");
        }
        if self.care_for_copies(&instance).await {
            return;
        }
        let pause = if self.observed.copies.is_filling() { LOOK_OFTEN } else { LOOK_EVERY };
        if self.wait(Some(pause)).await {
            self.look_at_guest().await;
        }
    }

    /// Nothing is left here. Until the copy of the records knows that as well, nobody else is to begin with it.
    async fn leave(mut self) {
        self.tools.reports.forget(self.id);
        while self.wishes.borrow_and_update().is_some() {
            tokio::select! {
                () = self.tools.leaving.cancelled() => return,
                changed = self.wishes.changed() => if changed.is_err() { return },
            }
            let is_back = |instance: &Arc<Instance>| !instance.record().is_going;
            if self.wishes.borrow().as_ref().is_some_and(is_back) {
                return;
            }
        }
    }

    /// Writes down what was done, for a new process.
    async fn write_down(&mut self) {
        if self.written.as_ref() == Some(&self.observed.past) {
            return;
        }
        let (tools, id, past) = (Arc::clone(&self.tools), self.id, self.observed.past.clone());
        match spawn_blocking(move || tools.diary.write(id, &past).map(|()| past)).await {
            Ok(Ok(past)) => self.written = Some(past),
            Ok(Err(error)) => {
                tracing::warn!(instance = %id, %error, "could not write an instance's journal");
            }
            Err(_ending) => {}
        }
    }

    /// Waits until something happens: another wish, the end of the guest, or that of the pause. Returns whether it was that.
    async fn wait(&mut self, pause: Option<Duration>) -> bool {
        let Self { tools, wishes, observed, guest, .. } = self;
        let running = guest.as_ref().filter(|_guest| observed.run.is_some());
        let ended = async {
            match running {
                Some(guest) => drop(guest.ended().await),
                None => pending().await,
            }
        };
        let torn = async {
            match running.filter(|guest| !guest.is_torn()) {
                Some(guest) => guest.has_torn().await,
                None => pending().await,
            }
        };
        let over = async {
            match pause {
                Some(pause) => sleep(pause).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = tools.leaving.cancelled() => false,
            Ok(()) = wishes.changed() => false,
            () = ended => false,
            () = tools.host_shutdown.changed() => false,
            () = torn => false,
            () = over => true,
        }
    }
}
