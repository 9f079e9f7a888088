//! Polls the problems of resources, less often than the processes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use photon_cluster::problems::{
    Prober, ProcessRow,
    losses::Losses,
    ports, rehearsals,
    resources::{Answers, Resources, ask_services},
};
use tokio::time::Instant;

/// The intervals are a little below multiples of the monitor's.
const SERVICES_INTERVAL: Duration = Duration::from_secs(14);
const PORTS_INTERVAL: Duration = Duration::from_secs(59);
/// A finding is confirmed several times before it is notified.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(9);

#[derive(Debug, Default)]
pub(super) struct ResourcePoller {
    latest: Arc<Resources>,
    services_at: Option<Instant>,
    ports_at: Option<Instant>,
    cuts_at: Option<Instant>,
    losses: Losses,
    /// The nodes that were last reported as unable to start again.
    start_failures: BTreeSet<String>,
}

impl ResourcePoller {
    /// Makes the next poll ask the services and probe the ports.
    pub(super) fn expire(&mut self) {
        self.services_at = None;
        self.ports_at = None;
    }

    /// Makes the next poll run the checks that follow the nodes' rehearsals.
    pub(super) fn expire_predictions(&mut self) {
        self.cuts_at = None;
        self.losses.expire();
    }

    pub(super) fn set_backup_hazard(&mut self, hazard: Option<String>) {
        Arc::make_mut(&mut self.latest).backup_hazard = hazard;
    }

    /// Runs the checks that are due, and returns the latest results of all.
    pub(super) async fn poll(
        &mut self,
        prober: &Prober,
        processes: &[ProcessRow],
        node: &str,
        in_maintenance: &BTreeSet<String>,
    ) -> Arc<Resources> {
        if begin_if_due(&mut self.services_at, SERVICES_INTERVAL, &self.latest.services) {
            let services = ask_services(prober, processes, node).await;
            Arc::make_mut(&mut self.latest).services = services;
        }
        if begin_if_due(&mut self.ports_at, PORTS_INTERVAL, &self.latest.ports) {
            let ports = ports::probe_cloud(prober, processes, node).await;
            Arc::make_mut(&mut self.latest).ports = ports;
        }
        if self.cuts_at.is_none_or(|time| time.elapsed() >= CONFIRMATION_INTERVAL) {
            self.cuts_at = Some(Instant::now());
            let cuts = rehearsals::find_cuts(prober, processes, node).await;
            Arc::make_mut(&mut self.latest).cuts = cuts;
        }
        self.start_failures =
            rehearsals::report_start_failures(prober, processes, &self.start_failures).await;
        self.losses.poll(prober, processes, in_maintenance).await;
        Arc::make_mut(&mut self.latest).losses = self.losses.answers();
        Arc::clone(&self.latest)
    }
}

fn begin_if_due(last: &mut Option<Instant>, interval: Duration, answers: &Answers) -> bool {
    let is_clean = answers.values().all(|answer| answer.as_ref().is_ok_and(Vec::is_empty));
    let interval = if is_clean { interval } else { CONFIRMATION_INTERVAL };
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}
