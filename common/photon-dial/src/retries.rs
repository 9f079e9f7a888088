//! The retry loop of one call: applies the decisions of [`Attempts`], selecting nodes and enforcing
//! deadlines.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Response, Status};

use crate::{
    Attempts, CallError, Next, Node, NodeError, Outcome, Pool, Route, Safety, Verdict, describe_status, pause,
};

/// If there are other nodes to try, each attempt gets the call's timeout divided by this.
const ATTEMPT_TIMEOUT_DIVISOR: u32 = 4;
/// No attempt starts in the last `timeout / DEADLINE_MARGIN_DIVISOR` of a call. Its response could arrive too
/// late, which would turn a definitely failed write into an indeterminate one.
const DEADLINE_MARGIN_DIVISOR: u32 = 10;
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(100);

/// Schedules the attempts of one call.
#[derive(Debug)]
pub struct Retries<'a, S> {
    pool: &'a Pool<S>,
    route: Route,
    attempts: Attempts,
    deadline: Instant,
    /// No attempt starts after this time.
    retry_cutoff: Instant,
    attempt_timeout: Duration,
}

/// The target and deadline of one attempt.
#[derive(Debug)]
pub struct Attempt<S> {
    /// The node to call.
    pub node: Arc<Node<S>>,
    /// The deadline of this attempt.
    pub deadline: Instant,
    /// The time from the start of the attempt to its deadline.
    pub left: Duration,
}

impl<'a, S: Default> Retries<'a, S> {
    /// Starts a call whose deadline is `timeout` from now.
    pub fn new(pool: &'a Pool<S>, route: Route, safety: Safety, timeout: Duration) -> Self {
        // A non-idempotent write cannot be retried after a timeout, so its attempt gets all the remaining
        // time.
        let divisor = if safety == Safety::Once || pool.len() == 1 { 1 } else { ATTEMPT_TIMEOUT_DIVISOR };
        let deadline = Instant::now() + timeout;
        Self {
            pool,
            route,
            attempts: Attempts::new(safety),
            deadline,
            retry_cutoff: deadline - (timeout / DEADLINE_MARGIN_DIVISOR).min(DEADLINE_MARGIN_MAX),
            attempt_timeout: timeout / divisor,
        }
    }

    /// Returns the node and deadline for the next attempt.
    pub fn next_attempt(&self) -> Attempt<S> {
        let now = Instant::now();
        let left = self.deadline.saturating_duration_since(now).min(self.attempt_timeout);
        Attempt { node: self.pool.pick(self.route), deadline: now + left, left }
    }

    /// Records an attempt that failed with `status`, and waits until the next attempt may start.
    ///
    /// # Errors
    /// If the call cannot be retried.
    pub async fn failed<E: CallError>(
        &mut self,
        node: &Node<S>,
        status: &Status,
        outcome: Outcome<E>,
    ) -> Result<(), E> {
        let error = NodeError { endpoint: node.address.clone(), message: describe_status(status) };
        self.prepare_retry(node, outcome, error).await
    }

    /// Records an attempt that timed out, and waits until the next attempt may start.
    ///
    /// # Errors
    /// If the call cannot be retried.
    pub async fn unanswered<E: CallError>(&mut self, attempt: &Attempt<S>) -> Result<(), E> {
        let error = NodeError::no_answer(&attempt.node.address, attempt.left);
        self.prepare_retry(&attempt.node, Outcome::Unknown, error).await
    }

    async fn prepare_retry<E: CallError>(
        &mut self,
        node: &Node<S>,
        outcome: Outcome<E>,
        error: NodeError,
    ) -> Result<(), E> {
        let node_count = u32::try_from(self.pool.len()).unwrap_or(u32::MAX);
        let round = match self.attempts.judge(outcome, &error, node_count) {
            Verdict::End(error) => return Err(error),
            Verdict::Again(next, round) => {
                self.update_route(next, node);
                round
            }
        };
        let pause = round.map_or(Duration::ZERO, |round| pause(round, rand::random()));
        if Instant::now() + pause >= self.retry_cutoff {
            return Err(self.attempts.given_up(error));
        }
        if !pause.is_zero() {
            tracing::debug!(%error, ?pause, "trying again after a pause");
            sleep(pause).await;
        }
        Ok(())
    }

    fn update_route(&self, next: Next, from: &Node<S>) {
        match next {
            Next::Leader(address) if self.route == Route::Leader && self.pool.follow(&address) => {}
            Next::Leader(_) | Next::Other => self.pool.leave(self.route, from),
            Next::Same => {}
        }
    }
}

/// Retries a call until it succeeds, and returns the responding node and its response. `classify` maps an
/// error status to an [`Outcome`].
///
/// # Errors
/// If the request is rejected, cannot be retried safely, or runs out of time.
pub async fn until_answered<S, R, E, F>(
    mut retries: Retries<'_, S>,
    send: impl Fn(&Attempt<S>) -> F,
    classify: impl Fn(&Status, &str) -> Outcome<E>,
) -> Result<(Arc<Node<S>>, R), E>
where
    S: Default,
    E: CallError,
    F: Future<Output = Result<Response<R>, Status>>,
{
    loop {
        let attempt = retries.next_attempt();
        match timeout_at(attempt.deadline, send(&attempt)).await {
            Ok(Ok(response)) => return Ok((attempt.node, response.into_inner())),
            Ok(Err(status)) => {
                let outcome = classify(&status, &attempt.node.address);
                retries.failed(&attempt.node, &status, outcome).await?;
            }
            Err(_elapsed) => retries.unanswered(&attempt).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Dialer, attempts::tests::TestError};

    #[tokio::test(start_paused = true)]
    async fn write_rejected_until_deadline_is_not_indeterminate() {
        let dialer = Dialer::new(None, None, false, Duration::from_secs(1));
        let pool = Pool::<()>::new(dialer, &["http://127.0.0.1:1".to_owned()], 0).unwrap();
        let reject = |_: &Attempt<()>| async {
            sleep(Duration::from_millis(20)).await;
            Err::<Response<()>, _>(Status::unavailable("no leader"))
        };
        for timeout_ms in 300..600 {
            let retries = Retries::new(&pool, Route::Leader, Safety::Once, Duration::from_millis(timeout_ms));
            let result = until_answered(retries, reject, |_, _| Outcome::<TestError>::Unavailable).await;
            assert!(matches!(result, Err(TestError::Unavailable)), "with {timeout_ms} ms");
        }
    }
}
