//! The commit delay. A commit costs far more than one more change in it, so concurrent writers briefly wait
//! for each other.

use std::time::Duration;

use tokio::time::Instant;

/// Fewer concurrent writers never wait.
const WRITERS_MIN: usize = 4;
/// A larger group saves little more per change.
const GROUP_TARGET: usize = 16;
const DELAY: Duration = Duration::from_millis(1);

/// Decides when queued changes are committed.
#[derive(Debug, Default)]
pub(super) struct CommitDelay {
    /// Changes that were queued or running when the last commit ended.
    writers: usize,
    deadline: Option<Instant>,
}

impl CommitDelay {
    /// Records the concurrency at the end of a commit.
    pub(super) fn observe(&mut self, writers: usize) {
        self.writers = writers;
    }

    /// Returns how long to wait for more changes, or `None` to commit now.
    pub(super) fn deadline(&mut self, queued: usize, now: Instant) -> Option<Instant> {
        let expects_more =
            self.writers >= WRITERS_MIN && (1..self.writers.min(GROUP_TARGET)).contains(&queued);
        let deadline = self.deadline.unwrap_or(now + DELAY);
        self.deadline = (expects_more && now < deadline).then_some(deadline);
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_incomplete_groups_of_concurrent_writers_wait() {
        let now = Instant::now();
        for (writers, queued, waits) in
            [(1, 1, false), (3, 1, false), (8, 0, false), (8, 7, true), (8, 8, false), (500, 16, false)]
        {
            let mut delay = CommitDelay::default();
            delay.observe(writers);
            assert_eq!(delay.deadline(queued, now).is_some(), waits, "{queued} of {writers}");
        }
    }

    #[test]
    fn later_changes_do_not_extend_the_delay() {
        let now = Instant::now();
        let mut delay = CommitDelay::default();
        delay.observe(8);
        assert_eq!(delay.deadline(1, now), Some(now + DELAY));
        assert_eq!(delay.deadline(2, now + DELAY / 2), Some(now + DELAY));
        assert_eq!(delay.deadline(3, now + DELAY), None);
    }
}
