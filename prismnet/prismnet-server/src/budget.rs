//! Per-project budgets for the resources of a node, and the ledger of their usage.

use std::{collections::BTreeMap, fmt, sync::Arc};

use parking_lot::Mutex;
use photon_runtime::advice::{Fix, FixKind};
use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    encoding::EncodeMetric as _,
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use crate::{desired_state::Shared, metadata::isolation::BudgetsRecord};

/// The stored budgets, by project.
pub(crate) type Budgets = BTreeMap<String, BudgetsRecord>;

/// The budget for addresses in an external or shared subnet. Its default depends on the subnet.
pub(crate) const EXTERNAL_ADDRESS: &str = "external_address";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Budget {
    Flows,
    Nat,
    S3,
    Dns,
    Metadata,
    ServicePackets,
    Bandwidth,
}

impl Budget {
    pub(crate) const ALL: [Self; 7] =
        [Self::Flows, Self::Nat, Self::S3, Self::Dns, Self::Metadata, Self::ServicePackets, Self::Bandwidth];

    /// The name in records, the API and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Flows => "tracked_connection",
            Self::Nat => "nat_connection",
            Self::S3 => "s3_connection",
            Self::Dns => "dns_connection",
            Self::Metadata => "metadata_connection",
            Self::ServicePackets => "service_packet",
            Self::Bandwidth => "port_bandwidth_mbps",
        }
    }

    /// A project's limit. A bandwidth of 0 is unlimited.
    pub(crate) fn limit(self, record: Option<&BudgetsRecord>) -> u64 {
        let default = match self {
            Self::Flows => 262_144,
            // Half of the source ports available for one destination.
            Self::Nat => 32_768,
            // LightningSTOR accepts 1,024 connections from all clients.
            Self::S3 => 256,
            Self::Dns => 512,
            Self::Metadata => 256,
            Self::ServicePackets => 10_000,
            Self::Bandwidth => 0,
        };
        record.and_then(|record| record.limits.get(self.name())).copied().unwrap_or(default)
    }
}

/// The limits of a whole node in version 0.2, which no project's usage can have exceeded.
const LEGACY_LIMITS: [(Budget, u64); 6] = [
    (Budget::Flows, u64::MAX),
    (Budget::Nat, u64::MAX),
    (Budget::S3, 4_096),
    // 1,024 connections and as many forwarded queries.
    (Budget::Dns, 2_048),
    (Budget::Metadata, 1_024),
    (Budget::ServicePackets, u64::MAX),
];

impl BudgetsRecord {
    /// Gives unset budgets the limits of version 0.2. Returns the fix that sets their defaults instead,
    /// without its project.
    pub(crate) fn fill_legacy_limits(&mut self) -> Option<Fix> {
        let mut filled = Vec::new();
        for (budget, limit) in LEGACY_LIMITS {
            self.limits.entry(budget.name().to_owned()).or_insert_with(|| {
                filled.push(budget);
                limit
            });
        }
        let set_default = |fix: Fix, budget: &Budget| fix.with(budget.name(), budget.limit(None));
        (!filled.is_empty()).then(|| filled.iter().fold(FixKind::LimitNetwork.fix(), set_default))
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) used: u64,
    pub(crate) drops: u64,
}

/// The projects' usage on this node. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ledger(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    budgets: Shared<Budgets>,
    usage: BTreeMap<(Arc<String>, Budget), Usage>,
    /// The number of permits held by all projects together.
    totals: BTreeMap<Budget, u64>,
}

/// One connection to a guest service, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    ledger: Ledger,
    key: (Arc<String>, Budget),
}

impl Ledger {
    pub(crate) fn set_budgets(&self, budgets: Shared<Budgets>) {
        self.0.lock().budgets = budgets;
    }

    /// Admits a connection or counts a drop.
    pub(crate) fn acquire(&self, project: &Arc<String>, budget: Budget) -> Option<Permit> {
        let State { budgets, usage, totals } = &mut *self.0.lock();
        let key = (Arc::clone(project), budget);
        let usage = usage.entry(key.clone()).or_default();
        let total = totals.entry(budget).or_default();
        let limit = budget.limit(budgets.get(project.as_str()));
        // The node's capacity is three default budgets, plus more for each raised budget. A project is
        // admitted only while it holds less than remains free.
        let default = budget.limit(None);
        let raised = budgets.values().map(|record| budget.limit(Some(record)).saturating_sub(default));
        let capacity = raised.map(|extra| extra.saturating_mul(2)).fold(3 * default, u64::saturating_add);
        let free = capacity.saturating_sub(*total);
        if usage.used >= limit.min(free) {
            usage.drops += 1;
            return None;
        }
        usage.used += 1;
        *total += 1;
        Some(Permit { ledger: self.clone(), key })
    }

    /// Records usage that the kernel counts.
    pub(crate) fn set(&self, project: &Arc<String>, budget: Budget, usage: Usage) {
        self.0.lock().usage.insert((Arc::clone(project), budget), usage);
    }

    /// Forgets the idle entries of projects that have left the node.
    pub(crate) fn prune(&self, is_present: impl Fn(&Arc<String>) -> bool) {
        self.0.lock().usage.retain(|(project, _), usage| usage.used > 0 || is_present(project));
    }

    /// Nonzero usage by project and budget name.
    pub(crate) fn report(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        let mut report: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
        for ((project, budget), usage) in self.0.lock().usage.iter().filter(|(_, usage)| usage.used > 0) {
            report.entry(project.to_string()).or_default().insert(budget.name().to_owned(), usage.used);
        }
        report
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.ledger.0.lock();
        state.totals.entry(self.key.1).and_modify(|total| *total -= 1);
        if let Some(usage) = state.usage.get_mut(&self.key) {
            usage.used -= 1;
        }
    }
}

impl Collector for Ledger {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let entries = self.0.lock().usage.clone();
        let rows = entries.iter().map(|((project, budget), usage)| {
            ([("budget", budget.name()), ("project", project.as_str())], usage)
        });
        let help = "Usage of a project's budget on this node";
        let mut family = encoder.encode_descriptor("prismnet_budget_used", help, None, MetricType::Gauge)?;
        for (labels, usage) in rows.clone() {
            ConstGauge::new(usage.used.cast_signed()).encode(family.encode_family(&labels)?)?;
        }
        let help = "Packets and connections dropped at a project's budget";
        let mut family =
            encoder.encode_descriptor("prismnet_budget_drops", help, None, MetricType::Counter)?;
        for (labels, usage) in rows {
            ConstCounter::new(usage.drops).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    fn exhaust(ledger: &Ledger, project: &str) -> Vec<Permit> {
        let project = Arc::new(project.to_owned());
        iter::from_fn(|| ledger.acquire(&project, Budget::Metadata)).collect()
    }

    #[test]
    fn busy_projects_leave_connections_for_the_next() {
        let ledger = Ledger::default();
        let permits = ["a", "b", "c", "d", "e"].map(|project| exhaust(&ledger, project));
        assert_eq!(permits.each_ref().map(Vec::len), [256, 256, 128, 64, 32]);
        drop(permits);
        assert!(ledger.report().is_empty());
    }

    #[test]
    fn legacy_project_keeps_the_node_limit_unless_set() {
        let mut budgets = Shared::<Budgets>::default();
        let record = budgets.edit().entry("a".to_owned()).or_default();
        record.limits.insert(Budget::S3.name().to_owned(), 7);
        assert_eq!(
            record.fill_legacy_limits().unwrap().args()[3..].join(" "),
            "--tracked-connections 262144 --nat-connections 32768 --dns-connections 512 \
             --metadata-connections 256 --service-packets 10000"
        );
        assert_eq!(Budget::S3.limit(Some(record)), 7);

        let ledger = Ledger::default();
        ledger.set_budgets(budgets);
        let permits = ["a", "b"].map(|project| exhaust(&ledger, project));
        assert_eq!(permits.each_ref().map(Vec::len), [1_024, 256]);
    }

    #[test]
    fn raised_budget_takes_nothing_from_other_projects() {
        let mut budgets = Shared::<Budgets>::default();
        let record = budgets.edit().entry("a".to_owned()).or_default();
        record.limits.insert(Budget::Metadata.name().to_owned(), 2_000);
        let ledger = Ledger::default();
        ledger.set_budgets(budgets);
        let permits = ["a", "b"].map(|project| exhaust(&ledger, project));
        assert_eq!(permits.each_ref().map(Vec::len), [2_000, 256]);
    }
}
