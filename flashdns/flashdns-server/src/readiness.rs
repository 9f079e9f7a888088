//! Reports the freshness of the served zones on `/readyz`.
//!
//! The process is ready if its zones matched the metadata store recently and changes can be made. It is not
//! ready if it has never reached the store, or not for too long. It still answers queries then, because stale
//! answers are better than none, but a load balancer can prefer other nodes.

use std::time::Duration;

use photon_runtime::{Condition, next_tick};
use tokio_util::sync::CancellationToken;

use crate::serving_status::{Freshness, ServingStatus};

/// How often readiness is evaluated if no revision arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// An idle watch confirms the zones every few seconds, so a shorter silence is no sign of an outage.
const SILENCE_MIN: Duration = Duration::from_secs(6);

/// Keeps `condition` up to date until `shutdown`.
pub(crate) async fn report(
    status: ServingStatus,
    condition: Condition,
    stale_max: Duration,
    shutdown: CancellationToken,
) {
    let mut was_ready = false;
    loop {
        match classify(&status.freshness(), stale_max) {
            Staleness::Fresh if !was_ready && status.awaits_first_signing() => {
                condition.not_ready("signing zones")
            }
            Staleness::Fresh => {
                was_ready = true;
                condition.ok();
            }
            Staleness::Stale(note) => condition.ok_with(note),
            Staleness::TooStale(reason) => condition.not_ready(reason),
        }
        let changed = async {
            tokio::select! {
                _ = status.changed() => {}
                () = next_tick(if was_ready { POLL_INTERVAL } else { STARTUP_POLL_INTERVAL }) => {}
            }
        };
        if shutdown.run_until_cancelled(changed).await.is_none() {
            return;
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Staleness {
    Fresh,
    Stale(String),
    TooStale(String),
}

fn classify(freshness: &Freshness, stale_max: Duration) -> Staleness {
    let cause = freshness.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    let Some(age) = freshness.age else {
        return Staleness::TooStale(format!("no zones yet, the metadata store is unreachable{cause}"));
    };
    let message =
        format!("zones are as of {} s ago, the metadata store is unreachable{cause}", age.as_secs());
    let stale_max = if freshness.error.is_some() { stale_max } else { stale_max.max(SILENCE_MIN) };
    match &freshness.error {
        _ if age > stale_max || !freshness.reached => Staleness::TooStale(message),
        Some(_) => Staleness::Stale(message),
        None => Staleness::Fresh,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Duration = Duration::from_secs(30);

    fn classify_age(stale_s: Option<u64>, error: Option<&str>) -> Staleness {
        let age = stale_s.map(Duration::from_secs);
        let error = error.map(str::to_owned);
        classify(&Freshness { age, reached: true, error }, MAX)
    }

    #[test]
    fn short_limit_tolerates_an_idle_watch_but_no_error() {
        let classify = |age_s, error: Option<&str>| {
            let age = Some(Duration::from_secs(age_s));
            classify(
                &Freshness { age, reached: true, error: error.map(str::to_owned) },
                Duration::from_secs(1),
            )
        };
        assert_eq!(classify(5, None), Staleness::Fresh);
        assert!(matches!(classify(7, None), Staleness::TooStale(_)));
        assert!(matches!(classify(2, Some("no route")), Staleness::TooStale(_)));
    }

    #[test]
    fn ready_until_stale_max() {
        assert_eq!(classify_age(Some(3), None), Staleness::Fresh);
        assert!(matches!(classify_age(Some(3), Some("no route")), Staleness::Stale(_)));
        assert!(matches!(classify_age(Some(31), None), Staleness::TooStale(_)));
        assert!(matches!(classify_age(None, None), Staleness::TooStale(_)));
    }

    #[test]
    fn not_ready_before_store_is_reached() {
        let freshness = Freshness { age: Some(Duration::ZERO), reached: false, error: None };
        assert!(matches!(classify(&freshness, MAX), Staleness::TooStale(_)));
    }

    #[test]
    fn reason_includes_age_and_cause() {
        let Staleness::TooStale(reason) = classify_age(Some(61), Some("no route")) else {
            panic!("61 s are too old")
        };
        assert_eq!(reason, "zones are as of 61 s ago, the metadata store is unreachable: no route");
    }
}
