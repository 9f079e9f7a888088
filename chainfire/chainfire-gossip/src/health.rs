//! Local health awareness (Lifeguard, arXiv:1707.00788 §3.1).
//!
//! A node that stalls, receives no packets or is itself suspected lengthens its timeouts for other nodes.

use std::time::Duration;

/// The worst score, at which timeouts are five times as long.
const SCORE_MAX: u32 = 4;

/// The local health score. 0 is healthy.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LocalHealth(u32);

impl LocalHealth {
    /// Records a successful probe.
    pub(crate) fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Records a failure that was probably caused by this node.
    pub(crate) fn degrade(&mut self, by: u32) {
        self.0 = self.0.saturating_add(by).min(SCORE_MAX);
    }

    pub(crate) fn score(self) -> u32 {
        self.0
    }

    /// Scales a timeout by the health score.
    pub(crate) fn stretch(self, duration: Duration) -> Duration {
        duration.saturating_mul(self.0 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_scaling_is_bounded_and_recovers() {
        let mut health = LocalHealth::default();
        let second = Duration::from_secs(1);
        assert_eq!(health.stretch(second), second);
        health.degrade(100);
        assert_eq!(health.stretch(second), second * 5);
        (0..100).for_each(|_| health.improve());
        assert_eq!(health.score(), 0);
    }
}
