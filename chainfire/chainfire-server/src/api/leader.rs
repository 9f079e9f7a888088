//! Leader-only requests, and clients that require a leader instead of waiting or reading stale data.

use std::time::Duration;

use chainfire_store::refusal;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tonic::{Request, Status, transport::Channel};

use super::{Api, From};
use crate::status;

/// How they say so.
const REQUIRE_LEADER: &str = "hasleader";
/// Streams end when there has been no leader for this long: to open them anew costs more than an election.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a leader is looked for that does what was asked; as etcd's.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(7);
/// Before one is asked again that did not.
const PAUSE: Duration = Duration::from_millis(50);

impl Api {
    /// Has the node that leads do what does no harm if it is done again; `None`: it is this one. A leader that is stopped or
    /// cut off never answers, so whoever leads next is asked at once.
    pub(crate) async fn by_leader<T, F>(&self, ask: impl Fn(Option<Channel>) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        if self.from == From::Peers {
            return ask(self.leader()?).await;
        }
        let (mut leadership, deadline) = (self.leadership.clone(), Instant::now() + LEADERS_TIMEOUT);
        loop {
            leadership.mark_unchanged();
            let asked = timeout_at(deadline, async { ask(self.leader()?).await });
            let answer = tokio::select! {
                answer = asked => answer.map_err(|_late| status::refused(refusal::TIMEOUT))?,
                Ok(()) = leadership.changed() => continue,
            };
            match answer {
                Err(status) if Instant::now() + PAUSE < deadline => {
                    tracing::debug!(%status, "the leader has not done it; it is asked again");
                    sleep(PAUSE).await;
                }
                answer => return answer,
            }
        }
    }
}

/// The leader that a stream needs, if its client has said so.
#[derive(Debug)]
pub(crate) struct NeededLeader {
    /// `None`: it needs none.
    is_led: Option<watch::Receiver<bool>>,
    /// Since when nobody has led.
    gone: Option<Instant>,
}

impl NeededLeader {
    /// What this request says.
    pub(crate) fn new<T>(api: &Api, request: &Request<T>) -> Self {
        let is_led = requires_leader(request).then(|| api.is_led.subscribe());
        Self { is_led, gone: None }
    }

    /// Returns once nobody has led for a while, however often that is asked; never where it does not matter.
    pub(crate) async fn lost(&mut self) -> Status {
        let Some(is_led) = &mut self.is_led else { return std::future::pending().await };
        loop {
            if *is_led.borrow() {
                self.gone = None;
            }
            let is_over = is_led.wait_for(|is_led| !is_led).await.is_err();
            let gone = *self.gone.get_or_insert_with(Instant::now);
            if is_over || timeout_at(gone + TIMEOUT, is_led.wait_for(|is_led| *is_led)).await.is_err() {
                return status::refused(refusal::NO_LEADER);
            }
        }
    }
}

/// Whether a client would rather be refused than be answered by a node that knows no leader.
pub(super) fn requires_leader<T>(request: &Request<T>) -> bool {
    request.metadata().get(REQUIRE_LEADER).is_some_and(|value| value == "true")
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leader_is_lost_after_a_while_although_the_wait_is_interrupted_again_and_again() {
        let (is_led, known) = watch::channel(true);
        let mut needed = NeededLeader { is_led: Some(known), gone: None };
        let mut waits = async |steps: u32| {
            for _ in 0..steps {
                if timeout(Duration::from_millis(100), needed.lost()).await.is_ok() {
                    return false;
                }
            }
            true
        };
        assert!(waits(50).await);
        is_led.send_replace(false);
        assert!(waits(29).await);
        is_led.send_replace(true);
        assert!(waits(50).await);
        is_led.send_replace(false);
        assert!(!waits(32).await);
    }
}
