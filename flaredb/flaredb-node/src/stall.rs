//! Quarantines a replica that applies nothing while another voter does, as when its disk reads hang.
//!
//! Raft does not notice such a replica, because it still sends heartbeats and stores entries. As the leader, it
//! would block all writes. The quarantine makes it hand over and send its clients away, until it has caught up.
//!
//! # Invariants
//! - A replica steps aside only for a voter that is ahead, and whose recent delays are several times shorter.
//!   So if all voters are slow, all keep serving and leadership stays put. Leadership returns to a replica within
//!   [`DELAY_WINDOW`] only after a much longer stall of its successor.
//! - Nothing here reads the disk, uses the blocking pool or takes a lock that `apply` holds.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use flaredb_raft::{Group, GroupStatus, MemberStatus, Role};
use photon_runtime::{Condition, aligned_interval};
use tokio::{sync::watch, time::Instant};

use crate::{
    quarantine::Quarantine,
    repair::peers::{HealthyVoter, Peers},
    space::FreeSpace,
};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest stall for which a replica steps aside.
const STALL_MIN: Duration = Duration::from_secs(3);
/// A stall must be this many times longer than the other voter's recent delays.
const DELAY_FACTOR: u32 = 3;
/// How long a delay counts as recent.
const DELAY_WINDOW: Duration = Duration::from_secs(60);
/// How long the operator's notice stays after a stall.
const NOTICE_DURATION: Duration = Duration::from_secs(3_600);

/// Whether this node's replica has stepped aside, and how slow it was recently.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    reason: watch::Sender<Option<String>>,
    /// Mirrors `reason.is_some()`, because every request checks it.
    is_active: AtomicBool,
    delay_ms: AtomicU64,
}

impl Stall {
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.reason.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.reason.subscribe()
    }

    /// The longest time within [`DELAY_WINDOW`] for which committed entries waited and none was applied.
    pub(crate) fn delay_ms(&self) -> u64 {
        self.delay_ms.load(Ordering::Relaxed)
    }

    fn set(&self, reason: Option<String>) {
        self.reason.send_modify(|current| {
            self.is_active.store(reason.is_some(), Ordering::Release);
            *current = reason;
        });
    }
}

/// Measures the delays of `apply` from periodic samples.
#[derive(Debug, Default)]
struct Progress {
    /// The time and the applied index of the previous sample, if entries were waiting then.
    waiting: Option<(Instant, u64)>,
    delay: Duration,
    /// The recent samples' delays that no later one has reached, oldest and longest first.
    peaks: VecDeque<(Instant, Duration)>,
}

impl Progress {
    /// Takes a sample. `waiting_at` is the applied index, if committed entries follow it.
    fn record(&mut self, now: Instant, waiting_at: Option<u64>) {
        self.delay = match self.waiting {
            // A long gap means that the whole process was paused.
            Some((time, index)) if waiting_at == Some(index) => {
                self.delay + now.duration_since(time).min(2 * SAMPLE_INTERVAL)
            }
            _ => Duration::ZERO,
        };
        self.waiting = waiting_at.map(|index| (now, index));
        self.peaks.retain(|(time, delay)| *delay > self.delay && now.duration_since(*time) < DELAY_WINDOW);
        self.peaks.push_back((now, self.delay));
    }

    fn recent_delay(&self) -> Duration {
        self.peaks.front().map_or(Duration::ZERO, |(_, delay)| *delay)
    }
}

/// Whether a replica that has been stuck at `applied_index` for `delay` should leave the work to `voter`.
fn is_outpaced(applied_index: u64, delay: Duration, voter: &HealthyVoter) -> bool {
    voter.applied_index > applied_index && delay >= voter.apply_delay.saturating_mul(DELAY_FACTOR)
}

/// Begins and ends the quarantine of a stalled replica.
pub(crate) struct StallMonitor {
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) group: Group,
    pub(crate) free_space: Arc<FreeSpace>,
    pub(crate) peers: Peers,
    pub(crate) notice: Condition,
}

impl StallMonitor {
    /// Never returns.
    pub(crate) async fn run(self) {
        self.notice.ok();
        let progress = watch::Sender::new(Progress::default());
        // Sampling continues while a peer is slow to answer.
        tokio::join!(self.sample(&progress), self.handle_stalls(progress.subscribe()));
    }

    async fn sample(&self, progress: &watch::Sender<Progress>) {
        let mut tick = aligned_interval(SAMPLE_INTERVAL);
        loop {
            tick.tick().await;
            let status = self.group.status();
            // The space monitor handles a full disk.
            let is_excused = self.group.is_installing_snapshot() || self.free_space.is_state_blocked();
            let is_waiting = status.committed_index > status.applied_index && !is_excused;
            progress.send_modify(|progress| {
                progress.record(Instant::now(), is_waiting.then_some(status.applied_index));
            });
            let delay_ms = u64::try_from(progress.borrow().recent_delay().as_millis()).unwrap_or(u64::MAX);
            self.quarantine.stall().delay_ms.store(delay_ms, Ordering::Relaxed);
        }
    }

    async fn handle_stalls(&self, mut progress: watch::Receiver<Progress>) {
        let mut last_stall: Option<Instant> = None;
        while progress.changed().await.is_ok() {
            if last_stall.take_if(|ended| ended.elapsed() >= NOTICE_DURATION).is_some() {
                self.notice.ok();
            }
            let (delay, waiting) = {
                let progress = progress.borrow();
                (progress.delay, progress.waiting)
            };
            let Some((_, applied_index)) = waiting.filter(|_| delay >= STALL_MIN) else { continue };
            if let Some(voter) = self.faster_voter(applied_index, delay).await {
                self.step_aside(voter, delay).await;
                last_stall = Some(Instant::now());
            }
        }
    }

    async fn faster_voter(&self, applied_index: u64, delay: Duration) -> Option<u64> {
        let status = self.group.status();
        // Only the leader has current reports on its peers.
        let can_take_over =
            |member: &MemberStatus| status.role != Role::Leader || !(member.silent || member.short_of_space);
        let voters = self.peers.healthy_voters(&status, can_take_over).await;
        let voter = voters.iter().find(|voter| is_outpaced(applied_index, delay, voter))?;
        (self.group.status().applied_index == applied_index).then_some(voter.id)
    }

    /// Keeps the replica quarantined until it has caught up.
    async fn step_aside(&self, voter: u64, delay: Duration) {
        let started = Instant::now();
        let stall = self.quarantine.stall();
        let GroupStatus { role, applied_index, .. } = self.group.status();
        tracing::error!(%role, applied_index, ?delay, voter, "the replica applies nothing and steps aside; check the disk");
        stall.set(Some(format!(
            "the replica is stalled: as the {role}, it applied nothing for {} s while node {voter} did, so its disk \
             may hang. It leaves the work to the other voters until it has caught up",
            delay.as_secs()
        )));
        self.group.set_state_stalled(true);
        self.catch_up().await;
        self.group.set_state_stalled(false);
        let seconds = (delay + started.elapsed()).as_secs();
        tracing::warn!(seconds, "the stalled replica has caught up and serves again");
        self.notice.ok_with(format!(
            "within the last hour, the replica stalled as the {role}, and caught up after {seconds} s; its disk may \
             be failing"
        ));
        stall.set(None);
    }

    /// Waits until the replica is at most one sample behind.
    async fn catch_up(&self) {
        loop {
            let committed_index = self.group.status().committed_index;
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            if self.group.status().applied_index >= committed_index {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one sample for each of `indexes`, and returns the time of the last.
    fn sample(progress: &mut Progress, start: Instant, indexes: &[Option<u64>]) -> Instant {
        indexes.iter().fold(start, |time, index| {
            progress.record(time + SAMPLE_INTERVAL, *index);
            time + SAMPLE_INTERVAL
        })
    }

    #[test]
    fn idle_or_advancing_replica_has_no_delay() {
        let mut progress = Progress::default();
        sample(&mut progress, Instant::now(), &[None, None, Some(1), Some(2), Some(3), None, Some(3)]);
        assert_eq!(progress.recent_delay(), Duration::ZERO);
    }

    #[test]
    fn delay_ends_with_progress_and_is_remembered_for_the_window() {
        let mut progress = Progress::default();
        let time = sample(&mut progress, Instant::now(), &[Some(1); 9]);
        assert_eq!(progress.delay, 8 * SAMPLE_INTERVAL);

        sample(&mut progress, time, &[Some(2); 3]);
        assert_eq!((progress.delay, progress.recent_delay()), (2 * SAMPLE_INTERVAL, 8 * SAMPLE_INTERVAL));

        progress.record(time + DELAY_WINDOW, None);
        assert_eq!(progress.recent_delay(), 2 * SAMPLE_INTERVAL);
    }

    #[test]
    fn pause_of_the_process_is_no_stall() {
        let mut progress = Progress::default();
        let time = sample(&mut progress, Instant::now(), &[Some(1)]);
        progress.record(time + 10 * STALL_MIN, Some(1));
        assert!(progress.delay < STALL_MIN);
    }

    #[test]
    fn replica_yields_only_to_a_much_faster_voter_that_is_ahead() {
        let voter = |applied_index, delay_s| HealthyVoter {
            id: 2,
            applied_index,
            apply_delay: Duration::from_secs(delay_s),
        };
        assert!(is_outpaced(7, STALL_MIN, &voter(8, 1)));
        assert!(!is_outpaced(7, STALL_MIN, &voter(7, 0)));
        assert!(!is_outpaced(7, Duration::from_secs(8), &voter(8, 3)));
        assert!(is_outpaced(7, Duration::from_secs(9), &voter(8, 3)));
    }
}
