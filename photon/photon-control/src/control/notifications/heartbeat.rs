//! Decides when a heartbeat may be called: the URL of an outside monitor that alerts when the calls stop.

use std::time::Duration;

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

use crate::control::problems::Round;

pub(super) const ACTIVATION_KEY: &str = photon_projects::layout::control::ACTIVE_HEARTBEATS;
/// Half the usual period of monitors.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);
pub(super) const PAUSED: &str =
    "paused by a restore; unless this cloud is a trial, remove the heartbeat and add it again";
const ROUND_AGE_MAX: Duration = Duration::from_secs(30);

/// Only heartbeats with this ID are called. A restore on a new host discards the record, and so pauses them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Activation {
    pub(super) id: String,
}

impl Entity for Activation {
    const KIND: &'static str = "HeartbeatActivation";
    const SCHEMA: u32 = 1;
}

/// Fails with the reason unless the latest round shows that the cloud is healthy.
pub(super) fn check_health(round: Option<&Round>) -> Result<(), String> {
    let recent = round.filter(|round| round.started_at.elapsed() < ROUND_AGE_MAX);
    let round = recent.ok_or("not called, because the checks have not run recently")?;
    // An error that comes and goes stays announced.
    let mut problems =
        round.current.iter().chain(&round.problems).filter(|problem| !round.hidden_ids.contains(&problem.id));
    match problems.find(|problem| problem.severity == "error" || problem.kind == "skipped") {
        Some(problem) => Err(format!("not called during a problem: {} ({})", problem.kind, problem.subject)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use photon_join_proto::cloud::Problem;
    use tokio::time::{Instant, advance};

    use super::*;

    fn healthy_round() -> Round {
        Round {
            problems: Vec::new(),
            current: Vec::new(),
            hidden_ids: Default::default(),
            started_at: Instant::now(),
            is_sender: true,
        }
    }

    #[test]
    fn errors_and_skipped_checks_withhold_the_heartbeat() {
        for (kind, severity, is_healthy) in
            [("quorum", "warning", true), ("disk", "error", false), ("skipped", "warning", false)]
        {
            let problem =
                Problem { kind: kind.to_owned(), severity: severity.to_owned(), ..Problem::default() };
            let found = Round { current: vec![problem.clone()], ..healthy_round() };
            let announced = Round { problems: vec![problem], ..healthy_round() };

            assert_eq!(check_health(Some(&found)).is_ok(), is_healthy, "{kind}");
            assert_eq!(check_health(Some(&announced)).is_ok(), is_healthy, "{kind}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn missing_or_stale_checks_withhold_the_heartbeat() {
        let round = healthy_round();
        assert!(check_health(Some(&round)).is_ok());

        advance(ROUND_AGE_MAX).await;

        assert!(check_health(Some(&round)).is_err());
        assert!(check_health(None).is_err());
    }
}
