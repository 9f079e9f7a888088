//! Metrics of member health for each pool.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use fiberlb_balance::{Report, State};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::Counter, gauge::ConstGauge},
};
use uuid::Uuid;

use crate::plan::{Plan, Target};

/// What each state is called, in the order of [`index`].
const STATES: [&str; 6] = ["unchecked", "up", "down", "ejected", "drained", "disabled"];

/// Clones are of the same census.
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
    /// Counts all members of a pool anew.
    pub(super) fn count<'a>(&self, pool: Uuid, reports: impl Iterator<Item = Report<'a, Target>>) {
        let mut counts = [0; STATES.len()];
        reports.for_each(|report| counts[index(report.state)] += 1);
        self.pools.write().unwrap_or_else(PoisonError::into_inner).insert(pool, counts);
    }

    /// Forgets pools that are not in the plan.
    pub(super) fn retain(&self, plan: &Plan) {
        let mut pools = self.pools.write().unwrap_or_else(PoisonError::into_inner);
        pools.retain(|id, _| plan.pools.contains_key(id));
    }
}

impl Collector for HealthMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Health checks skipped because their project had too many in progress";
        self.skipped.encode(encoder.encode_descriptor(
            "fiberlb_checks_skipped",
            help,
            None,
            MetricType::Counter,
        )?)?;
        let (name, help) = ("fiberlb_members", "Members by their state");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (pool, counts) in &*self.pools.read().unwrap_or_else(PoisonError::into_inner) {
            let pool = pool.to_string();
            for (state, count) in STATES.iter().zip(counts).filter(|(_, count)| **count > 0) {
                let labels = [("pool", pool.as_str()), ("state", *state)];
                ConstGauge::new(*count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
