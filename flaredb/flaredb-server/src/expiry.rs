//! The leader's background work for records that expire: proposes the commands of an [`ExpiryTimer`].

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use flaredb_engine::ExpiryTimer;
use nix::time::{ClockId, clock_gettime};
use photon_runtime::aligned_interval;
use tokio::time::Instant;

use crate::{region::Region, status::RequestError};

/// With this environment variable, no time passes for records. A restore sets it for the processes that it runs.
const HOLD_VARIABLE: &str = "PHOTON_HOLD_EXPIRY";

/// Makes records expire while this node leads `region`. Runs until the future is dropped.
pub(crate) async fn run(region: Arc<Region>) {
    if std::env::var_os(HOLD_VARIABLE).is_some() {
        tracing::info!("records do not expire, because {HOLD_VARIABLE} is set");
        return std::future::pending().await;
    }
    let mut rounds = aligned_interval(ExpiryTimer::PERIOD);
    let mut timer = ExpiryTimer::new(RandomState::new().hash_one(()));
    let mut clock = SteadyClock::start();
    loop {
        rounds.tick().await;
        while region.group.leads() {
            let Some(command) = timer.next_command(&region.state, || clock.read()) else { break };
            let started = Instant::now();
            if let Err(error) = region.propose_tick(command).await {
                log_failure(region.id, &error);
                break;
            }
            flaredb_node::pause_after_heavy_command(started.elapsed()).await;
        }
    }
}

fn log_failure(region: u64, error: &RequestError) {
    if !matches!(error, RequestError::NotLeader { .. } | RequestError::Indeterminate) {
        tracing::debug!(region, %error, "an expiry tick failed; the next round will retry");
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
    use super::*;

    #[test]
    fn drift_correction_counts_and_catching_up_does_not() {
        let hardware = Some(Duration::from_secs(1));
        let step = |micros| limit_step(Duration::from_micros(micros), hardware).as_micros();

        assert_eq!(step(1_000_050), 1_000_050);
        assert_eq!(step(1_083_333), 1_000_500);
        assert_eq!(step(916_667), 916_667);
    }
}
