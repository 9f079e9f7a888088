//! The NOTIFY reconciler (RFC 1996): tells each secondary about the served serial until it acknowledges.
//!
//! Every node notifies, because a secondary accepts NOTIFY only from its configured primaries. Changes within
//! one period share a message.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::{Primary, activity::Outcome};
use crate::{
    client,
    metadata::{records::Id, settings::Secondary},
    served_zones::ServedZone,
};

const PERIOD: Duration = Duration::from_millis(200);
const IN_FLIGHT_MAX: usize = 256;
/// The backoff doubles from one second to about an hour, and restarts with each new serial.
const DOUBLINGS_MAX: u32 = 12;

type Target = (Id, Secondary);

/// The progress of notifying one secondary about one zone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    pub(crate) acknowledged: u32,
    pub(crate) error: String,
    sent: u32,
    in_flight: bool,
    failures: u32,
    retry_at: Option<Instant>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Notifier(Arc<Mutex<HashMap<Target, Progress>>>);

impl Notifier {
    pub(crate) fn progress(&self, zone: Id, secondary: &Secondary) -> Progress {
        self.0.lock().get(&(zone, secondary.clone())).cloned().unwrap_or_default()
    }

    pub(crate) async fn run(self, primary: Primary, listen: Vec<SocketAddr>, shutdown: CancellationToken) {
        let sources: Vec<IpAddr> = listen.iter().map(SocketAddr::ip).collect();
        let mut in_flight = FuturesUnordered::new();
        let mut tick = tokio::time::interval(PERIOD);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The directory's change count when it was last found to have no secondaries.
        let mut idle_at = None;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = primary.directory.changed_since(idle_at.unwrap_or_default()), if idle_at.is_some() => {
                    idle_at = None;
                }
                Some(()) = in_flight.next() => (),
                _ = tick.tick(), if idle_at.is_none() => {
                    let change_count = primary.directory.change_count();
                    for (zone, target) in self.due(&primary, IN_FLIGHT_MAX - in_flight.len()) {
                        in_flight.push(self.send(&primary, &sources, zone, target));
                    }
                    idle_at = self.0.lock().is_empty().then_some(change_count);
                }
            }
        }
    }

    /// Marks up to `limit` notifications as in flight, and forgets removed secondaries.
    fn due(&self, primary: &Primary, limit: usize) -> Vec<(Arc<ServedZone>, Target)> {
        let mut targets = self.0.lock();
        let mut due = Vec::new();
        let mut previous = std::mem::take(&mut *targets);
        for zone in primary.directory.all() {
            for secondary in &zone.current.settings.secondaries {
                let target = (zone.current.record.id, secondary.clone());
                let serial = zone.current.record.serial;
                let mut progress = previous.remove(&target).unwrap_or_default();
                let is_due = progress.sent != serial
                    || progress.retry_at.is_some_and(|retry_at| retry_at <= Instant::now());
                if is_due && !progress.in_flight && due.len() < limit {
                    let failures = if progress.sent == serial { progress.failures } else { 0 };
                    progress =
                        Progress { sent: serial, in_flight: true, failures, retry_at: None, ..progress };
                    due.push((Arc::clone(&zone), target.clone()));
                }
                targets.insert(target, progress);
            }
        }
        due
    }

    async fn send(&self, primary: &Primary, sources: &[IpAddr], zone: Arc<ServedZone>, target: Target) {
        let current = &zone.current;
        let Secondary { address, key } = &target.1;
        let key = key.as_ref().and_then(|name| current.settings.tsig_key(name));
        let result = match key.map(|key| primary.secrets.open_tsig(key)).transpose() {
            Ok(key) => client::notify(*address, sources, &current.zone, key).await,
            Err(error) => Err(error.into()),
        };
        primary.activity.notifies.count(if result.is_ok() { Outcome::Ok } else { Outcome::Failed });
        let mut targets = self.0.lock();
        let Some(progress) = targets.get_mut(&target) else { return };
        progress.in_flight = false;
        let Err(error) = result.map_err(|error| format!("{error:#}")) else {
            progress.acknowledged = current.record.serial;
            progress.error = String::new();
            return;
        };
        if error != progress.error {
            tracing::warn!(zone = current.record.name, secondary = %address, error, "NOTIFY failed; retrying");
        }
        progress.retry_at = Some(Instant::now() + Duration::from_secs(1 << progress.failures));
        progress.failures = (progress.failures + 1).min(DOUBLINGS_MAX);
        progress.error = error;
    }
}
