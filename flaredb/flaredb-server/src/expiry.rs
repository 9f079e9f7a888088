//! The leader's background work for records that expire: proposes the commands of an [`ExpiryTimer`].

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use flaredb_engine::ExpiryTimer;
use nix::time::{ClockId, clock_gettime};
use photon_runtime::{Condition, aligned_interval};
use tokio::time::Instant;

use crate::{region::Region, status::RequestError};

/// With this environment variable, no time passes for records. A restore sets it for the processes that it runs.
const HOLD_VARIABLE: &str = "PHOTON_HOLD_EXPIRY";
/// Ticks that fail for this long are reported. An election or a burst of writes is shorter.
const OUTAGE_MIN: Duration = Duration::from_secs(5);
const FIX: &str = "check this node's disk and log, and that a majority of the voters is reachable; expiry resumes by itself";

/// Makes records expire while this node leads `region`, and warns through `notice` while that keeps failing.
/// Runs until the future is dropped.
pub(crate) async fn run(region: Arc<Region>, notice: Condition) {
    if std::env::var_os(HOLD_VARIABLE).is_some() {
        tracing::info!("records do not expire, because {HOLD_VARIABLE} is set");
        return std::future::pending().await;
    }
    let mut rounds = aligned_interval(ExpiryTimer::PERIOD);
    let mut timer = ExpiryTimer::new(RandomState::new().hash_one(()));
    let mut clock = SteadyClock::start();
    let mut outage = Outage::new(notice);
    loop {
        rounds.tick().await;
        if outage.is_active() && !has_work(&region) {
            outage.end();
        }
        while region.group.leads() {
            let Some(command) = timer.next_command(&region.state, || clock.read()) else { break };
            let started = Instant::now();
            if let Err(error) = region.propose_tick(command).await {
                outage.record_failure(started, &error);
                break;
            }
            outage.end();
            flaredb_node::pause_after_heavy_command(started.elapsed()).await;
        }
    }
}

/// Whether this node is responsible for any record that expires.
fn has_work(region: &Region) -> bool {
    region.group.leads() && region.state.namespaces().iter().any(|info| info.expiring_records() > 0)
}

/// Tracks consecutive failed ticks, and warns the operator once they have lasted for [`OUTAGE_MIN`].
struct Outage {
    notice: Condition,
    /// When the first of the failed ticks was proposed.
    since: Option<Instant>,
    is_reported: bool,
}

impl Outage {
    fn new(notice: Condition) -> Self {
        Self { notice, since: None, is_reported: false }
    }

    fn is_active(&self) -> bool {
        self.since.is_some()
    }

    fn record_failure(&mut self, proposed_at: Instant, error: &RequestError) {
        let since = *self.since.get_or_insert(proposed_at);
        if since.elapsed() < OUTAGE_MIN {
            tracing::debug!(%error, "an expiry tick failed; the next round will retry");
            return;
        }
        if !self.is_reported {
            tracing::warn!(%error, "records do not expire, because the leader's ticks keep failing");
        }
        self.is_reported = true;
        self.notice
            .warn(format!("records do not expire, because the leader's ticks keep failing: {error}"), FIX);
    }

    fn end(&mut self) {
        if self.is_reported {
            tracing::info!("expiry ticks no longer fail");
            self.notice.ok();
        }
        self.since = None;
        self.is_reported = false;
    }
}

/// The monotonic clock, without the speed-up by which a time daemon catches up, which can be 8 %.
struct SteadyClock {
    monotonic: Instant,
    hardware: Option<Duration>,
    elapsed: Duration,
}

impl SteadyClock {
    fn start() -> Self {
        Self { monotonic: Instant::now(), hardware: read_hardware_clock(), elapsed: Duration::ZERO }
    }

    fn read(&mut self) -> Duration {
        let now = Self::start();
        let hardware_step = now.hardware.zip(self.hardware).map(|(new, old)| new.saturating_sub(old));
        let step = limit_step(now.monotonic - self.monotonic, hardware_step);
        *self = Self { elapsed: self.elapsed + step, ..now };
        self.elapsed
    }
}

fn read_hardware_clock() -> Option<Duration> {
    clock_gettime(ClockId::CLOCK_MONOTONIC_RAW).ok().map(Duration::from)
}

/// Allows the correction of the hardware's drift, which NTP limits to 500 parts per million.
fn limit_step(monotonic: Duration, hardware: Option<Duration>) -> Duration {
    hardware.map_or(monotonic, |hardware| monotonic.min(hardware + hardware / 2_000))
}

#[cfg(test)]
mod tests {
    use photon_runtime::{Health, health::Warning};
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_uninterrupted_failures_are_reported() {
        let health = Health::default();
        let reason = || health.readiness().conditions["expiry"].reason.clone();
        let mut outage = Outage::new(health.notice("expiry"));
        let error = RequestError::Indeterminate;

        outage.record_failure(Instant::now(), &error);
        advance(OUTAGE_MIN).await;
        outage.end();
        outage.record_failure(Instant::now(), &error);
        assert_eq!(reason(), None);

        advance(OUTAGE_MIN).await;
        outage.record_failure(Instant::now(), &error);
        assert!(Warning::parse(&reason().unwrap()).unwrap().problem.ends_with(&error.to_string()));
        assert!(health.readiness().is_ready());

        outage.end();
        assert_eq!(reason(), None);
    }

    #[test]
    fn drift_correction_counts_and_catching_up_does_not() {
        let hardware = Some(Duration::from_secs(1));
        let step = |micros| limit_step(Duration::from_micros(micros), hardware).as_micros();

        assert_eq!(step(1_000_050), 1_000_050);
        assert_eq!(step(1_083_333), 1_000_500);
        assert_eq!(step(916_667), 916_667);
    }
}
