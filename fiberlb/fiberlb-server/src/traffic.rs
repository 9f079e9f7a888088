//! This node's access log entries, member counters and requested health checks, for the control API and Prometheus.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::Duration,
};

use fiberlb_balance::{Member, stats::LATENCY_BOUNDS_US};
use fiberlb_proto::v1::{CheckMemberResponse, GetNodeTrafficRequest, GetNodeTrafficResponse, MemberCounters};
use futures::FutureExt as _;
use metadata_store::Version;
use photon_runtime::{Budget, Takeover};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _, MetricEncoder, NoLabelSet},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use tokio::{
    sync::{Semaphore, watch},
    task::spawn_blocking,
};
use tonic::Status;
use uuid::Uuid;

use crate::{
    access_log::LogFiles,
    checks::probe,
    plan::{Plan, Target},
};

/// The maximum number of access log entries in one response.
pub(crate) const ENTRIES_MAX: u32 = 1_000;
/// A query may scan a project's whole log, so only one runs at a time.
static READERS: Semaphore = Semaphore::const_new(1);
/// The requested health checks that are running, by project.
static CHECKS: LazyLock<Budget> = LazyLock::new(Budget::default);
const PROJECT_CHECKS_MAX: usize = 32;

#[derive(Debug, Clone)]
pub(crate) struct NodeTraffic {
    pub(crate) node: String,
    pub(crate) plans: watch::Receiver<Arc<Plan>>,
    /// The revision up to which the latest plan is complete.
    pub(crate) progress: watch::Receiver<Version>,
    pub(crate) logs: LogFiles,
    pub(crate) takeover: Takeover,
}

impl NodeTraffic {
    pub(crate) async fn read(
        &self,
        request: GetNodeTrafficRequest,
    ) -> Result<GetNodeTrafficResponse, Status> {
        let GetNodeTrafficRequest { project_id, listener_ids, limit, pool_id, checked_member_id } = request;
        let mut response = GetNodeTrafficResponse { node: self.node.clone(), ..Default::default() };
        match (pool_id.parse(), checked_member_id.parse()) {
            (Ok(pool), Ok(member)) => {
                let reason = Box::pin(self.check_member(pool, member)).await.err();
                let has_passed = reason.is_none();
                response.check = Some(CheckMemberResponse { has_passed, reason: reason.unwrap_or_default() });
            }
            (Ok(pool), Err(_)) => self.add_member_counters(pool, &mut response),
            (Err(_), _) => {}
        }
        if !listener_ids.is_empty() {
            let logs = self.logs.clone();
            let permit = READERS.acquire().await;
            let read = spawn_blocking(move || {
                let _permit = permit;
                logs.tail(&project_id, &listener_ids.into_iter().collect(), limit.min(ENTRIES_MAX) as usize)
            });
            response.entries = read.await.map_err(std::io::Error::from)??;
            response.entries.iter_mut().for_each(|entry| entry.node.clone_from(&self.node));
        }
        Ok(response)
    }

    async fn check_member(&self, pool: Uuid, member: Uuid) -> Result<(), String> {
        let pool = self.plans.borrow().pools.get(&pool).cloned().ok_or("the node does not serve the pool")?;
        let Some((target, check)) = pool.check_of(member)? else { return Ok(()) };
        let _permit = CHECKS
            .try_acquire(pool.tenant.project.clone(), PROJECT_CHECKS_MAX)
            .ok_or("the project is running too many checks")?;
        probe::check(&target, &check).await.ok_or("the node is short of resources")?
    }

    fn add_member_counters(&self, pool: Uuid, response: &mut GetNodeTrafficResponse) {
        let plan = Arc::clone(&self.plans.borrow());
        let Some(pool) = plan.pools.get(&pool) else { return };
        response.members = pool.members.members().map(|(member, _)| counters(member)).collect();
        if self.takeover.old_is_gone().now_or_never().is_none() {
            response.warnings.push("connections from before the last reload are not counted".to_owned());
        }
        let mut listeners = plan.source.listeners.values();
        let uses_kernel_path =
            listeners.any(|listener| listener.kernel_path.is_some() && listener.pool == Some(pool.id));
        if uses_kernel_path {
            response.warnings.push("flows on the kernel data path are not counted".to_owned());
        }
    }
}

fn counters(member: &Member<Target>) -> MemberCounters {
    let (latency_sum_us, latency_counts) = member.stats.latency();
    MemberCounters {
        member_id: Uuid::from_u128(member.id).to_string(),
        address: member.target.address.to_string(),
        active: member.load().into(),
        requests: member.stats.requests(),
        errors: member.stats.errors(),
        latency_sum_us,
        latency_counts,
    }
}

type Encode = fn(&MemberCounters, MetricEncoder<'_>) -> fmt::Result;

const FAMILIES: [(&str, &str, MetricType, Encode); 4] = [
    (
        "fiberlb_member_active",
        "Requests and connections in progress",
        MetricType::Gauge,
        |member, encoder| ConstGauge::new(member.active).encode(encoder),
    ),
    ("fiberlb_member_requests", "Requests and connections", MetricType::Counter, |member, encoder| {
        ConstCounter::new(member.requests).encode(encoder)
    }),
    ("fiberlb_member_errors", "Failures and 5xx responses", MetricType::Counter, |member, encoder| {
        ConstCounter::new(member.errors).encode(encoder)
    }),
    (
        "fiberlb_member_latency_seconds",
        "Time to the response headers, or to connect",
        MetricType::Histogram,
        encode_latency,
    ),
];

fn encode_latency(member: &MemberCounters, mut encoder: MetricEncoder<'_>) -> fmt::Result {
    let seconds = |us| Duration::from_micros(us).as_secs_f64();
    let bounds = LATENCY_BOUNDS_US.into_iter().map(seconds).chain([f64::MAX]);
    let buckets: Vec<_> = bounds.zip(member.latency_counts.iter().copied()).collect();
    encoder.encode_histogram::<NoLabelSet>(
        seconds(member.latency_sum_us),
        member.latency_counts.iter().sum(),
        &buckets,
        None,
    )
}

/// Members that have had no traffic are left out.
impl Collector for NodeTraffic {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let plan = Arc::clone(&self.plans.borrow());
        let mut members = Vec::new();
        for pool in plan.pools.values() {
            let active = pool.members.members().filter(|(member, _)| member.stats.requests() > 0);
            members.extend(active.map(|(member, _)| (pool.id.to_string(), counters(member))));
        }
        for (name, help, kind, encode) in FAMILIES {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (pool, member) in &members {
                encode(
                    member,
                    family.encode_family(&[("pool", pool.as_str()), ("member", &member.address)])?,
                )?;
            }
        }
        Ok(())
    }
}
