//! Metrics of member health for each pool.

use std::{collections::BTreeMap, fmt, sync::Arc};

use fiberlb_balance::{Report, State};
use parking_lot::RwLock;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::Counter, gauge::ConstGauge},
};
use uuid::Uuid;

use crate::plan::Target;

/// The label value of each state, in the order of [`index`].
const STATES: [&str; 6] = ["unchecked", "up", "down", "ejected", "drained", "disabled"];

/// Member counts by pool and state. Clones share the same data.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthMetrics {
    pools: Arc<RwLock<BTreeMap<Uuid, [u32; STATES.len()]>>>,
    pub(super) skipped: Counter,
}

fn index(state: State) -> usize {
    match state {
        State::Unchecked => 0,
        State::Up => 1,
        State::Down => 2,
        State::Ejected => 3,
        State::Drained => 4,
        State::Disabled => 5,
    }
}

impl HealthMetrics {
    /// Replaces the member counts of a pool.
    pub(super) fn update_pool<'a>(&self, pool: Uuid, reports: impl Iterator<Item = Report<'a, Target>>) {
        let mut counts = [0; STATES.len()];
        reports.for_each(|report| counts[index(report.state)] += 1);
        self.pools.write().insert(pool, counts);
    }

    pub(super) fn remove_pool(&self, pool: Uuid) {
        self.pools.write().remove(&pool);
    }
}

impl Collector for HealthMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Health checks skipped because their project had too many in progress";
        let skipped = encoder.encode_descriptor("fiberlb_checks_skipped", help, None, MetricType::Counter)?;
        self.skipped.encode(skipped)?;
        let name = "fiberlb_members";
        let help = "Pool members by health state";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (pool, counts) in &*self.pools.read() {
            let pool = pool.to_string();
            for (state, count) in STATES.iter().zip(counts).filter(|(_, count)| **count > 0) {
                let labels = [("pool", pool.as_str()), ("state", *state)];
                ConstGauge::new(*count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
