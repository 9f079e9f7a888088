//! This node's share of each load balancer's traffic history.
//!
//! An idle load balancer gets no samples, so it costs no disk writes. The node records zeros under its own
//! subject instead, and adding them to a history tells idle periods from gaps.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use fiberlb_proto::v1::UsageFigures;
use metadata_store::{Scan, Version};
use photon_records::scan_keys;
use photon_runtime::{BoxError, Context, errors::chain};
use photon_usage::{Archive, History, SWEEP_INTERVAL, Ticker, Values, Window};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use tokio::{sync::watch, time::sleep};
use uuid::Uuid;

use super::ledger::ListenerTotals;
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
    },
    plan::Plan,
    workers::{Scoreboard, TrafficTotals},
};

/// The index of 5xx responses in [`TrafficTotals::answers`].
const SERVER_ERRORS: usize = 4;

/// The traffic histories on this node. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct NodeHistory {
    pub(crate) node: String,
    archive: Archive,
    plans: watch::Receiver<Arc<Plan>>,
}

impl NodeHistory {
    pub(crate) fn new(node: &str, data_dir: &Path, plans: watch::Receiver<Arc<Plan>>) -> Self {
        Self { node: node.to_owned(), archive: Archive::new(data_dir.join("usage")), plans }
    }

    /// Spawns the task that records the scoreboard's counters while this process is in control of the node.
    pub(crate) fn start(&self, scoreboard: &Scoreboard, store: &ServiceStore, context: &Context) {
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(self.clone())));
        let history = self.clone();
        let scoreboard = scoreboard.clone();
        let store = store.clone();
        let takeover = context.takeover.clone();
        let draining = context.shutdown.draining();
        let notice = context.health.notice("usage");
        context.tasks.spawn("usage", async move {
            let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await else { return };
            let work =
                async { tokio::join!(history.sample(&scoreboard), history.sweep_periodically(&store)) };
            let work = draining.run_until_cancelled(Box::pin(work));
            tokio::join!(work, history.archive.run_flusher(&notice, &draining));
        });
    }

    /// Reads this node's share of a load balancer's history.
    pub(crate) async fn read(&self, balancer: Uuid, window: Window) -> io::Result<History> {
        let mut history = self.archive.read(balancer, window).await?;
        history.add(&self.archive.read(Archive::NODE, window).await?.encode());
        Ok(history)
    }

    fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plans.borrow())
    }

    async fn sample(&self, scoreboard: &Scoreboard) {
        let mut ticker = Ticker::start();
        let mut previous = scoreboard.sums();
        loop {
            let tick = ticker.tick().await;
            let current = scoreboard.sums();
            if let Some(tick) = tick {
                let plan = self.plan();
                let balancer_of =
                    |listener: &Uuid| plan.source.listeners.get(listener).map(|record| record.balancer);
                let mut deltas = balancer_deltas(&previous, &current, balancer_of);
                deltas.insert(Archive::NODE, TrafficTotals::default());
                for (subject, delta) in deltas {
                    self.archive.record(subject, &tick.sample(values(delta, tick.duration())));
                }
            }
            previous = current;
        }
    }

    async fn sweep_periodically(&self, store: &ServiceStore) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            if let Err(error) = self.sweep(store).await {
                tracing::warn!(error = %chain(&*error), "could not remove the history of deleted load balancers");
            }
        }
    }

    /// Reports the load balancers without a record to the archive. The plan may be stale, so the store decides.
    async fn sweep(&self, store: &ServiceStore) -> Result<(), BoxError> {
        let plan = self.plan();
        if plan.version == Version::ABSENT {
            return Ok(());
        }
        let mut missing = self.archive.subjects().await?;
        missing.retain(|id| !plan.source.balancers.contains_key(id));
        if !missing.is_empty() {
            let stored = scan_keys(store, Scan::under(keys::all(Kind::Balancer, None))).await?;
            let stored: BTreeSet<Uuid> = stored.iter().filter_map(|key| keys::id_of(key)).collect();
            missing.retain(|id| !stored.contains(id));
        }
        Ok(self.archive.sweep(missing).await?)
    }
}

/// Returns the traffic between two readings, for each load balancer that had any.
fn balancer_deltas(
    previous: &ListenerTotals,
    current: &ListenerTotals,
    balancer_of: impl Fn(&Uuid) -> Option<Uuid>,
) -> BTreeMap<Uuid, TrafficTotals> {
    let mut deltas = BTreeMap::<Uuid, TrafficTotals>::new();
    for (listener, totals) in current {
        let delta = totals.delta_since(previous.get(listener).copied().unwrap_or_default());
        if let Some(balancer) = balancer_of(listener).filter(|_| delta != TrafficTotals::default()) {
            let sum = deltas.entry(balancer).or_default();
            *sum = sum.plus(delta);
        }
    }
    deltas
}

/// The order of the series is part of the stored format.
fn values(delta: TrafficTotals, duration: Duration) -> Values {
    let rate = |count: u64| Some(count as f64 / duration.as_secs_f64());
    [
        Some(delta.connections_open as f64),
        rate(delta.connections),
        rate(delta.requests),
        rate(delta.failures),
        rate(delta.answers[SERVER_ERRORS]),
        rate(delta.received_bytes),
        rate(delta.sent_bytes),
        None,
        None,
    ]
}

/// Names the series of [`values`].
pub(crate) fn figures(values: Values) -> UsageFigures {
    #[expect(clippy::cast_possible_truncation, reason = "the history has the same precision")]
    let [active, connections, requests, errors, server_errors, received, sent, ..] =
        values.map(|value| value.unwrap_or_default() as f32);
    UsageFigures {
        active_connections: active,
        connections_per_s: connections,
        requests_per_s: requests,
        errors_per_s: errors,
        server_errors_per_s: server_errors,
        received_bytes_per_s: received,
        sent_bytes_per_s: sent,
    }
}

/// Lets queries sum the listeners' counters by load balancer or project.
impl Collector for NodeHistory {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let plan = self.plan();
        let help = "The load balancer and project of each listener. Always 1";
        let mut family = encoder.encode_descriptor("fiberlb_listener_info", help, None, MetricType::Gauge)?;
        for (id, listener) in &plan.source.listeners {
            let Some(balancer) = plan.source.balancers.get(&listener.balancer) else { continue };
            let labels = [
                ("listener", id.to_string()),
                ("load_balancer", listener.balancer.to_string()),
                ("name", balancer.name.clone()),
                ("project", plan.source.project_of(listener.balancer).to_owned()),
            ];
            ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use metadata_store::{Commit, EmbeddedStore, MetadataStore as _, Write};
    use photon_usage::{Range, Sample};
    use tempfile::TempDir;

    use super::*;
    use crate::metadata::NAMESPACE;

    const INTERVAL: Duration = Duration::from_secs(10);
    const START_S: u64 = 1_800_000_000;

    fn requests(requests: u64) -> TrafficTotals {
        TrafficTotals { requests, ..TrafficTotals::default() }
    }

    fn node_history(dir: &TempDir) -> NodeHistory {
        let mut plan = Plan::default();
        plan.version = Version(1);
        NodeHistory::new("host-1", dir.path(), watch::channel(Arc::new(plan)).1)
    }

    #[test]
    fn deltas_sum_listeners_and_omit_idle_balancers() {
        let [steady, reset, new, idle, web, quiet] = [1, 2, 3, 4, 5, 6].map(Uuid::from_u128);
        let previous = [(steady, requests(10)), (reset, requests(500)), (idle, requests(7))].into();
        let current =
            [(steady, requests(11)), (reset, requests(20)), (new, requests(300)), (idle, requests(7))];
        let balancer_of = |listener: &Uuid| Some(if *listener == idle { quiet } else { web });

        assert_eq!(balancer_deltas(&previous, &current.into(), balancer_of), [(web, requests(321))].into());
    }

    #[test]
    fn figures_name_the_stored_series() {
        let delta = TrafficTotals {
            connections_open: 1,
            connections: 20,
            requests: 30,
            failures: 40,
            answers: [0, 0, 0, 999, 50, 0],
            received_bytes: 60,
            sent_bytes: 70,
        };
        let expected = UsageFigures {
            active_connections: 1.0,
            connections_per_s: 2.0,
            requests_per_s: 3.0,
            errors_per_s: 4.0,
            server_errors_per_s: 5.0,
            received_bytes_per_s: 6.0,
            sent_bytes_per_s: 7.0,
        };
        assert_eq!(figures(values(delta, INTERVAL)), expected);
    }

    #[tokio::test]
    async fn idle_time_is_zero_and_downtime_is_a_gap() {
        let dir = TempDir::new().unwrap();
        let history = node_history(&dir);
        let web = Uuid::from_u128(1);
        let sample =
            |offset_s, count| Sample::new(START_S + offset_s, INTERVAL, values(requests(count), INTERVAL));
        history.archive.record(web, &sample(0, 80));
        for offset_s in [0, 30] {
            history.archive.record(Archive::NODE, &sample(offset_s, 0));
        }

        for (range, expected) in [(Range::Hour, vec![(0, 8.0), (30, 0.0)]), (Range::Day, vec![(0, 4.0)])] {
            let read = history.read(web, Window::new(range, START_S + 60)).await.unwrap();
            let points =
                read.points().map(|point| (point.unix_s - START_S, figures(point.mean).requests_per_s));
            assert_eq!(points.collect::<Vec<_>>(), expected);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sweep_removes_only_what_the_store_lacks() {
        let dir = TempDir::new().unwrap();
        let history = node_history(&dir);
        let store = EmbeddedStore::open(&dir.path().join("store"), NAMESPACE, INTERVAL).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let [stored, deleted] = [1, 2].map(Uuid::from_u128);
        let write =
            Write::Put { key: keys::object(Kind::Balancer, "default", stored), value: b"{}".to_vec().into() };
        store.commit(Commit { writes: vec![write], ..Commit::default() }).await.unwrap();
        for id in [stored, deleted] {
            history.archive.record(id, &Sample::new(START_S, INTERVAL, values(requests(1), INTERVAL)));
        }

        history.sweep(&store).await.unwrap();
        assert_eq!(history.archive.subjects().await.unwrap(), [stored, deleted].into());
        for _ in 0..86_400 / SWEEP_INTERVAL.as_secs() {
            history.sweep(&store).await.unwrap();
        }
        assert_eq!(history.archive.subjects().await.unwrap(), [stored].into());
    }
}
