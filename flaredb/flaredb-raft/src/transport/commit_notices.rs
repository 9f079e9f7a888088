//! Lets the next entries carry the commit index, if they are about to follow.
//!
//! When the commit index advances and no entries are waiting, openraft sends each follower an empty append: a
//! *commit notice*. For a sequential writer, that doubles the messages, and they compete with its next write.
//! So while entries keep following their notices closely, a notice is held briefly, and dropped if they
//! arrive. Entries are never held. To Raft, a dropped notice is a lost message, and the response to the next
//! request acknowledges both (`replication/inflight_append_queue.rs`).
//!
//! A writer that waits for a follower to apply its last write would be slowed by every hold. Each hold that
//! expires therefore doubles the number of notices that are sent at once before the next one is held.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};

use super::AppendEntries;

/// The longest time for which a notice is held.
const HOLD: Duration = Duration::from_millis(2);
/// The bounds of the number of closely followed notices after which holding starts.
const STREAK_MIN: u32 = 4;
const STREAK_MAX: u32 = 512;

struct Filter<S> {
    requests: stream::Fuse<S>,
    /// When the last request was taken, if it was a notice.
    notice_at: Option<Instant>,
    /// Consecutive notices that entries followed within [`HOLD`].
    streak: u32,
    streak_required: u32,
}

/// Removes the commit notices that later requests supersede.
pub(super) fn coalesce<S>(requests: S) -> impl Stream<Item = AppendEntries> + Send
where
    S: Stream<Item = AppendEntries> + Send + Unpin,
{
    let filter =
        Filter { requests: requests.fuse(), notice_at: None, streak: 0, streak_required: STREAK_MIN };
    stream::unfold(filter, |mut filter| async move { Some((filter.next().await?, filter)) })
}

impl<S: Stream<Item = AppendEntries> + Unpin> Filter<S> {
    async fn next(&mut self) -> Option<AppendEntries> {
        let request = self.requests.next().await?;
        if !request.entries.is_empty() {
            if let Some(notice_at) = self.notice_at.take() {
                self.streak = if notice_at.elapsed() < HOLD { self.streak + 1 } else { 0 };
            }
            return Some(request);
        }
        if self.streak >= self.streak_required {
            return Some(self.hold(request).await);
        }
        self.notice_at = Some(Instant::now());
        Some(request)
    }

    /// Returns the next request with entries, or the latest notice if none arrives in time.
    async fn hold(&mut self, mut notice: AppendEntries) -> AppendEntries {
        let deadline = Instant::now() + HOLD;
        while let Ok(Some(request)) = timeout_at(deadline, self.requests.next()).await {
            if !request.entries.is_empty() {
                self.streak_required = STREAK_MIN;
                return request;
            }
            notice = request;
        }
        self.streak = 0;
        self.streak_required = STREAK_MAX.min(2 * self.streak_required);
        notice
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use openraft::entry::{RaftEntry as _, RaftPayload as _};
    use tokio::{sync::mpsc, time::sleep};

    use super::*;
    use crate::{
        entry::{Entry, Payload},
        types::{CommittedLeaderId, LogId, Vote},
    };

    const WRITES: u64 = 1_000;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId { term: 1, node_id: 1 }, index)
    }

    fn notice(committed: u64) -> AppendEntries {
        let last = Some(log_id(committed));
        let vote = Vote::new_committed(1, 1);
        AppendEntries { vote, prev_log_id: last, leader_commit: last, entries: Vec::new() }
    }

    fn append(index: u64) -> AppendEntries {
        AppendEntries { entries: vec![Entry::new(log_id(index), Payload::blank())], ..notice(index - 1) }
    }

    /// Returns the requests that are sent for a writer that pauses after each commit.
    async fn requests_of_writer(pause: Duration) -> Vec<AppendEntries> {
        let writes = stream::iter(1..=WRITES).then(|index| async move {
            sleep(pause).await;
            stream::iter([append(index), notice(index)])
        });
        coalesce(writes.flatten().boxed()).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn busy_writer_sends_every_entry_and_few_notices() {
        let requests = requests_of_writer(HOLD / 2).await;

        let indexes = requests.iter().flat_map(|request| &request.entries).map(|entry| entry.index());
        assert!(indexes.eq(1..=WRITES));
        assert_eq!(requests.len() as u64, WRITES + u64::from(STREAK_MIN) + 1);
        assert_eq!(requests.last().unwrap().leader_commit, Some(log_id(WRITES)));
    }

    #[tokio::test(start_paused = true)]
    async fn occasional_writer_sends_every_notice() {
        assert_eq!(requests_of_writer(3 * HOLD).await.len() as u64, 2 * WRITES);
    }

    #[tokio::test(start_paused = true)]
    async fn writer_that_waits_for_its_notices_is_rarely_delayed() {
        let (sender, mut receiver) = mpsc::channel(1);
        let mut output = pin!(coalesce(stream::poll_fn(move |context| receiver.poll_recv(context))));
        let started = Instant::now();

        for request in (1..=WRITES).flat_map(|index| [append(index), notice(index)]) {
            let committed = request.leader_commit;
            sender.send(request).await.unwrap();
            assert_eq!(output.next().await.unwrap().leader_commit, committed);
        }

        assert!((HOLD..12 * HOLD).contains(&started.elapsed()), "{:?}", started.elapsed());
    }
}
