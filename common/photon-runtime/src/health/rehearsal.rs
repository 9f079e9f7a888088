//! Schedules rehearsals: checks that try something for real, and report through warnings.
//!
//! A rehearsal runs on its own timer. An operator's health check can also ask for all of them, and then waits for
//! their results.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use super::Health;
use crate::next_tick;

/// A health check with this metadata key first runs the process's rehearsals, if its caller is an operator.
pub const REHEARSE_METADATA: &str = "photon-rehearse";
/// How long such a health check waits. A slower rehearsal still has its earlier result.
pub const REHEARSAL_WAIT: Duration = Duration::from_secs(6);
/// The warning that names the rehearsals without a result.
pub const OVERDUE_NOTICE: &str = "overdue";
/// Requests within this time share one run.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_secs(10);
const OVERDUE_AFTER: Duration = Duration::from_secs(60);

/// The rehearsals of a process.
#[derive(Debug, Default)]
pub(super) struct Rehearsals {
    /// The number of the latest request.
    requests: watch::Sender<u64>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    requested_at: Option<Instant>,
    /// For each rehearsal, the latest request that it has answered.
    answers: Vec<watch::Receiver<u64>>,
    overdue: BTreeSet<&'static str>,
}

/// The schedule of one rehearsal.
#[derive(Debug)]
pub struct Rehearsal {
    health: Health,
    requests: watch::Receiver<u64>,
    answers: watch::Sender<u64>,
    /// The latest request from before the current run began.
    current: u64,
}

impl Health {
    /// Adds a rehearsal. It is removed when its schedule is dropped.
    pub fn rehearsal(&self) -> Rehearsal {
        let requests = self.rehearsals.requests.subscribe();
        let current = *requests.borrow();
        let answers = watch::Sender::new(current);
        self.rehearsals.state.lock().answers.push(answers.subscribe());
        Rehearsal { health: self.clone(), requests, answers, current }
    }

    /// Asks for a run of every rehearsal, and waits for their results.
    pub(super) async fn rehearse(&self) {
        let Rehearsals { requests, state } = &*self.rehearsals;
        let answers = {
            let mut state = state.lock();
            if state.requested_at.is_none_or(|time| time.elapsed() >= REQUEST_INTERVAL_MIN) {
                state.requested_at = Some(Instant::now());
                requests.send_modify(|request| *request += 1);
            }
            state.answers.clone()
        };
        let request = *requests.borrow();
        let deadline = Instant::now() + REHEARSAL_WAIT;
        for mut answer in answers {
            drop(timeout_at(deadline, answer.wait_for(|answer| *answer >= request)).await);
        }
    }
}

impl Rehearsal {
    /// Ends the current run, and waits until the next is due, at most for `interval`. Returns true if an
    /// operator has asked for it.
    pub async fn next(&mut self, interval: Duration) -> bool {
        self.answers.send_replace(self.current);
        drop(timeout_at(next_tick(interval).deadline(), self.requests.changed()).await);
        let previous = std::mem::replace(&mut self.current, *self.requests.borrow_and_update());
        previous != self.current
    }

    /// Awaits a step that may hang. A slow step has not failed, so after a minute it is reported as unknown.
    pub async fn attempt<T>(&self, subject: &'static str, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        if let Ok(result) = timeout(OVERDUE_AFTER, &mut step).await {
            return result;
        }
        self.report_overdue(|overdue| overdue.insert(subject));
        let result = step.await;
        self.report_overdue(|overdue| overdue.remove(subject));
        result
    }

    fn report_overdue(&self, change: impl FnOnce(&mut BTreeSet<&'static str>) -> bool) {
        let mut state = self.health.rehearsals.state.lock();
        change(&mut state.overdue);
        let notice = self.health.notice(OVERDUE_NOTICE);
        if !state.overdue.is_empty() {
            let subjects = Vec::from_iter(state.overdue.iter().copied()).join(" and ");
            notice.warn(
                format!("the check of {subjects} has had no result for a minute"),
                "look for an overload, or for a drive or file server that hangs",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    };

    use tokio::time::sleep;

    use super::*;

    /// Starts a rehearsal whose runs take `duration`, and returns the number of finished runs.
    fn start(health: &Health, duration: Duration) -> Arc<AtomicU32> {
        let runs = Arc::<AtomicU32>::default();
        let counter = Arc::clone(&runs);
        let mut rehearsal = health.rehearsal();
        #[expect(clippy::disallowed_methods, reason = "the task ends with the test's runtime")]
        tokio::spawn(async move {
            loop {
                rehearsal.next(Duration::from_secs(86_400)).await;
                rehearsal.attempt("the drive", sleep(duration)).await;
                counter.fetch_add(1, Ordering::SeqCst);
            }
        });
        runs
    }

    #[tokio::test(start_paused = true)]
    async fn requests_cause_one_run_in_ten_seconds() {
        let health = Health::default();
        let runs = start(&health, Duration::from_secs(1));

        tokio::join!(health.rehearse(), health.rehearse());
        health.rehearse().await;
        assert_eq!(runs.load(Ordering::SeqCst), 1);

        sleep(REQUEST_INTERVAL_MIN).await;
        health.rehearse().await;
        assert_eq!(runs.load(Ordering::SeqCst), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_run_holds_up_no_caller_and_is_reported_as_unknown() {
        let health = Health::default();
        let runs = start(&health, OVERDUE_AFTER * 2);
        let overdue = || health.readiness().conditions.remove(OVERDUE_NOTICE)?.reason;

        health.rehearse().await;
        assert_eq!((runs.load(Ordering::SeqCst), overdue()), (0, None));

        sleep(OVERDUE_AFTER).await;
        assert!(overdue().unwrap().contains("the drive has had no result"));

        sleep(OVERDUE_AFTER).await;
        assert_eq!((runs.load(Ordering::SeqCst), overdue()), (1, None));
    }
}
