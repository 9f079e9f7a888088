//! Waiting that tells the user what for.

use std::time::Duration;

use photon_runtime::output::remark;
use tokio::time::{Instant, sleep};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls until a deadline, and reports each new reason to wait.
pub(crate) struct Wait {
    deadline: Instant,
    pub(crate) reason: String,
}

impl Wait {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { deadline: Instant::now() + limit, reason: String::new() }
    }

    pub(crate) fn allow_at_least(&mut self, time: Duration) {
        self.deadline = self.deadline.max(Instant::now() + time);
    }

    /// Returns false if the time is up.
    pub(crate) async fn continues(&mut self, reason: String) -> bool {
        let is_new = reason != self.reason;
        self.reason = reason;
        if Instant::now() >= self.deadline {
            return false;
        }
        if is_new {
            remark(&format!("waiting: {}", self.reason));
        }
        sleep(POLL_INTERVAL).await;
        true
    }
}
