//! Polls each secondary's SOA, and reports those that do not follow their zone.
//!
//! An acknowledged NOTIFY proves nothing: the transfer that follows it may fail.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::StreamExt as _;
use parking_lot::Mutex;
use photon_runtime::{Condition, Context, errors::chain, next_tick};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};

use super::Primary;
use crate::{
    client,
    metadata::{records::Id, settings::Secondary},
    plan::is_newer,
    served_zones::ServedZone,
};

const PERIOD: Duration = Duration::from_secs(2);
/// The time between queries, unless a change is in progress.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// A longer lag is a problem.
const LAG_S_MAX: u32 = 15;
const IN_FLIGHT_MAX: usize = 256;

/// The observed state of one zone on one secondary.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lag {
    pub(crate) serial: Option<u32>,
    pub(crate) error: String,
    polled_at: Option<Instant>,
    /// The oldest serial that the secondary is known to lack, and since when.
    missing: Option<(u32, Instant)>,
}

impl Lag {
    pub(crate) fn seconds(&self) -> u32 {
        let Some(((_, since), polled_at)) = self.missing.zip(self.polled_at) else { return 0 };
        u32::try_from(polled_at.duration_since(since).as_secs()).unwrap_or(u32::MAX)
    }

    fn is_due(&self, current: u32) -> bool {
        let is_changing = self.serial != Some(current) && self.seconds() <= LAG_S_MAX;
        is_changing || self.polled_at.is_none_or(|polled_at| polled_at.elapsed() >= POLL_INTERVAL)
    }

    fn observe(&mut self, answer: Result<u32, String>, current: u32, now: Instant) {
        self.serial = answer.as_ref().ok().copied();
        self.error = answer.err().unwrap_or_default();
        self.polled_at = Some(now);
        if self.serial == Some(current) {
            self.missing = None;
            return;
        }
        // The secondary of a busy zone may never have the very latest serial.
        if let Some(serial) = self.serial.filter(|serial| is_newer(current, *serial)) {
            self.missing.take_if(|(missing, _)| !is_newer(*missing, serial));
        }
        self.missing.get_or_insert((current, now));
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct LagMonitor(Arc<Mutex<HashMap<(Id, SocketAddr), Lag>>>);

impl LagMonitor {
    pub(crate) fn lag(&self, zone: Id, secondary: SocketAddr) -> Lag {
        self.0.lock().get(&(zone, secondary)).cloned().unwrap_or_default()
    }

    pub(crate) fn start(&self, primary: Primary, listen: &[SocketAddr], context: &Context) {
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(self.clone())));
        let sources = listen.iter().map(SocketAddr::ip).collect();
        let work = self.clone().run(primary, sources, context.health.notice("dns-secondary"));
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn_critical("secondary lag", async move {
            shutdown.run_until_cancelled(work).await;
        });
    }

    async fn run(self, primary: Primary, sources: Vec<IpAddr>, notice: Condition) {
        loop {
            let zones = primary.directory.all();
            let mut lags = HashMap::new();
            let mut due = Vec::new();
            for zone in &zones {
                for secondary in &zone.current.settings.secondaries {
                    let lag = self.lag(zone.current.record.id, secondary.address);
                    due.extend(lag.is_due(zone.current.record.serial).then_some((zone, secondary)));
                    lags.insert((zone.current.record.id, secondary.address), lag);
                }
            }
            *self.0.lock() = lags;
            let poll = |index: usize| self.poll(&primary, &sources, due[index].0, due[index].1);
            futures::stream::iter(0..due.len()).for_each_concurrent(IN_FLIGHT_MAX, poll).await;
            self.report(&zones, &notice);
            next_tick(PERIOD).await;
        }
    }

    async fn poll(&self, primary: &Primary, sources: &[IpAddr], zone: &ServedZone, secondary: &Secondary) {
        let name = zone.current.zone.name();
        let address = secondary.address;
        let mut answer = client::query_serial(address, sources, name, None).await;
        // A hidden secondary may answer only signed queries.
        if answer.is_err()
            && let Some(key) = secondary.key.as_ref().and_then(|key| zone.current.settings.tsig_key(key))
            && let Ok(key) = primary.secrets.open_tsig(key)
        {
            answer = client::query_serial(address, sources, name, Some(key)).await.or(answer);
        }
        let Some(current) = primary.directory.get(name).map(|zone| zone.current.record.serial) else {
            return;
        };
        if let Ok(serial) = answer
            && is_newer(serial, current)
            && let Err(error) = primary.editor.overtake(&zone.name(), address, serial).await
        {
            tracing::warn!(zone = %name, error = %chain(&error), "could not pass a secondary's serial; retrying");
        }
        if let Some(lag) = self.0.lock().get_mut(&(zone.current.record.id, address)) {
            lag.observe(answer.map_err(|error| format!("{error:#}")), current, Instant::now());
        }
    }

    fn report(&self, zones: &[Arc<ServedZone>], notice: &Condition) {
        let mut stuck = BTreeMap::new();
        for zone in zones {
            let record = &zone.current.record;
            for secondary in &zone.current.settings.secondaries {
                let lag = self.lag(record.id, secondary.address);
                if lag.seconds() > LAG_S_MAX {
                    stuck.insert((&record.name, secondary.address), (lag, record.serial));
                }
            }
        }
        let Some(((zone, address), (lag, current))) = stuck.pop_first() else { return notice.ok() };
        let state = match lag.serial {
            Some(serial) => format!("serves serial {serial} of {zone} instead of {current}"),
            None => format!("does not serve {zone}: {}", lag.error),
        };
        let others = if stuck.is_empty() { String::new() } else { format!(" (and {} more)", stuck.len()) };
        let fix = if lag.serial.is_some_and(|serial| is_newer(serial, current)) {
            "force a full transfer on the secondary, with `knotc zone-retransfer` or `rndc retransfer`"
        } else {
            "read the secondary's log, and see: photon dns secondary list ZONE"
        };
        notice.warn(format!("secondary {address} {state}{others}"), fix);
    }
}

impl Collector for LagMonitor {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let lag_s = self.0.lock().values().map(Lag::seconds).max().unwrap_or(0);
        let help = "Longest time for which a secondary has been out of date or has not answered";
        let metric =
            encoder.encode_descriptor("flashdns_secondary_lag_seconds", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(lag_s)).encode(metric)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_grows_only_while_a_secondary_does_not_follow() {
        let mut lag = Lag::default();
        let mut now = Instant::now();
        for (served, current, lag_s) in [
            (Some(u32::MAX), 1, 0),
            (Some(1), 2, 0),
            (Some(1), 3, 10),
            (None, 3, 20),
            (Some(9), 3, 30),
            (Some(3), 3, 0),
        ] {
            now += Duration::from_secs(10);
            lag.observe(served.ok_or_else(String::new), current, now);
            assert_eq!(lag.seconds(), lag_s, "{served:?} of {current}");
        }
    }
}
