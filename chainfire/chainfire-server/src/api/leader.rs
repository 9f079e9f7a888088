//! Leader-only requests, and clients that require a leader instead of waiting or reading stale data.

use std::time::Duration;

use chainfire_store::refusal;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tonic::{Request, Status, transport::Channel};

use super::{Api, Origin};
use crate::status;

/// The metadata key with which a client requires a leader.
const REQUIRE_LEADER: &str = "hasleader";
/// Streams are closed after this long without a leader. Reopening them costs more than waiting for an
/// election.
const NO_LEADER_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// Total timeout for a leader-only request. Matches etcd.
pub(crate) const LEADER_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Api {
    /// Runs an idempotent request on the leader. `send` receives `None` if this node is the leader. A paused
    /// or partitioned leader never responds, so the request is resent as soon as leadership changes.
    pub(crate) async fn call_leader<T, F>(&self, send: impl Fn(Option<Channel>) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        if self.origin == Origin::Peers {
            return send(self.leader()?).await;
        }
        let mut leadership = self.leadership.clone();
        let deadline = Instant::now() + LEADER_REQUEST_TIMEOUT;
        loop {
            leadership.mark_unchanged();
            let attempt = timeout_at(deadline, async { send(self.leader()?).await });
            let result = tokio::select! {
                result = attempt => result.map_err(|_elapsed| status::refused(refusal::TIMEOUT))?,
                Ok(()) = leadership.changed() => continue,
            };
            match result {
                Err(status) if Instant::now() + RETRY_DELAY < deadline => {
                    tracing::debug!(%status, "request to the leader failed; retrying");
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }
}

/// Detects loss of the leader for a stream whose client requires one.
#[derive(Debug)]
pub(crate) struct LeaderRequirement {
    /// `None` if the client does not require a leader.
    has_leader: Option<watch::Receiver<bool>>,
    leaderless_since: Option<Instant>,
}

impl LeaderRequirement {
    pub(crate) fn new<T>(api: &Api, request: &Request<T>) -> Self {
        let has_leader = requires_leader(request).then(|| api.has_leader.subscribe());
        Self { has_leader, leaderless_since: None }
    }

    /// Resolves once there has been no leader for the grace period. Cancel-safe. Never resolves if no leader
    /// is required.
    pub(crate) async fn leader_lost(&mut self) -> Status {
        let Some(has_leader) = &mut self.has_leader else { return std::future::pending().await };
        loop {
            if *has_leader.borrow() {
                self.leaderless_since = None;
            }
            let is_closed = has_leader.wait_for(|has_leader| !has_leader).await.is_err();
            let leaderless_since = *self.leaderless_since.get_or_insert_with(Instant::now);
            if is_closed
                || timeout_at(
                    leaderless_since + NO_LEADER_GRACE_PERIOD,
                    has_leader.wait_for(|has_leader| *has_leader),
                )
                .await
                .is_err()
            {
                return status::refused(refusal::NO_LEADER);
            }
        }
    }
}

/// Whether the client asked to be rejected by a node that has no leader.
pub(super) fn requires_leader<T>(request: &Request<T>) -> bool {
    request.metadata().get(REQUIRE_LEADER).is_some_and(|value| value == "true")
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leader_loss_timer_survives_cancellation() {
        let (has_leader, receiver) = watch::channel(true);
        let mut requirement = LeaderRequirement { has_leader: Some(receiver), leaderless_since: None };
        let mut stays_pending = async |steps: u32| {
            for _ in 0..steps {
                if timeout(Duration::from_millis(100), requirement.leader_lost()).await.is_ok() {
                    return false;
                }
            }
            true
        };
        assert!(stays_pending(50).await);
        has_leader.send_replace(false);
        assert!(stays_pending(29).await);
        has_leader.send_replace(true);
        assert!(stays_pending(50).await);
        has_leader.send_replace(false);
        assert!(!stays_pending(32).await);
    }
}
