//! The `Traffic` service: queries all live nodes and merges their responses. A node that does not respond
//! yields a warning.

use std::{collections::BTreeMap, time::Duration};

use fiberlb_balance::stats::percentile_us;
use fiberlb_proto::v1::{
    CheckMemberRequest, CheckMemberResponse, GetAccessLogRequest, GetAccessLogResponse,
    GetMemberStatsRequest, GetMemberStatsResponse, GetNodeTrafficRequest, GetNodeTrafficResponse,
    MemberCounters, MemberStats, traffic_client::TrafficClient, traffic_server::Traffic,
};
use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use photon_runtime::{Action, Context, Resource};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef};
use crate::{
    editor::EditError,
    metadata::{
        NAMESPACE,
        keys::Kind,
        records::{BalancerRecord, ListenerRecord, PoolRecord},
    },
    spec::InvalidField,
    traffic::{ENTRIES_MAX, NodeTraffic},
};

const NODE_TIMEOUT: Duration = Duration::from_secs(4);
const ENTRIES_DEFAULT: u32 = 100;

#[derive(Debug)]
pub(crate) struct TrafficApi {
    pub(crate) api: Api,
    /// `None`: this process has no data plane.
    pub(crate) local: Option<NodeTraffic>,
    pub(crate) context: Context,
}

impl TrafficApi {
    /// The concatenated responses of all nodes.
    async fn collect(&self, request: &GetNodeTrafficRequest) -> Result<GetNodeTrafficResponse, Status> {
        let nodes = self.api.nodes.living().await.map_err(EditError::from)?;
        let queries: Vec<_> = nodes
            .iter()
            .map(|(name, node)| timeout(NODE_TIMEOUT, self.query(name, &node.api_url, request.clone())))
            .collect();
        let mut merged = GetNodeTrafficResponse::default();
        for (name, outcome) in nodes.keys().zip(join_all(queries).await) {
            match outcome.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("timed out"))) {
                Ok(response) => {
                    merged.entries.extend(response.entries);
                    merged.members.extend(response.members);
                    merged
                        .warnings
                        .extend(response.warnings.iter().map(|warning| format!("node {name}: {warning}")));
                }
                Err(status) => {
                    merged.warnings.push(format!("could not query node {name}: {}", status.message()))
                }
            }
        }
        Ok(merged)
    }

    /// Returns the first pass on any node, or else a failure.
    async fn check_on_nodes(
        &self,
        request: &GetNodeTrafficRequest,
        time_limit: Duration,
    ) -> Result<CheckMemberResponse, Status> {
        let nodes = self.api.nodes.living().await.map_err(EditError::from)?;
        let mut queries: FuturesUnordered<_> = nodes
            .iter()
            .map(|(name, node)| timeout(time_limit, self.query(name, &node.api_url, request.clone())))
            .collect();
        let mut failure =
            CheckMemberResponse { has_passed: false, reason: "no node has answered".to_owned() };
        while let Some(outcome) = queries.next().await {
            match outcome.ok().and_then(Result::ok).and_then(|response| response.check) {
                Some(check) if check.has_passed => return Ok(check),
                Some(check) => failure = check,
                None => {}
            }
        }
        Ok(failure)
    }

    async fn query(
        &self,
        node: &str,
        url: &str,
        request: GetNodeTrafficRequest,
    ) -> Result<GetNodeTrafficResponse, Status> {
        if let Some(local) = self.local.as_ref().filter(|local| local.node == node) {
            return local.read(request).await;
        }
        if url.is_empty() {
            return Err(Status::unimplemented("it runs an older version"));
        }
        let channel = photon_addresses::channel("registry.address", url, &self.context)
            .map_err(|error| Status::internal(error.to_string()))?;
        let response = TrafficClient::new(channel).get_node_traffic(request).await?.into_inner();
        if response.node == node {
            Ok(response)
        } else {
            Err(Status::unavailable(format!("{url} leads to another node")))
        }
    }
}

#[tonic::async_trait]
impl Traffic for TrafficApi {
    async fn get_access_log(
        &self,
        request: Request<GetAccessLogRequest>,
    ) -> Result<Response<GetAccessLogResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetAccessLogRequest { project, load_balancer, limit } = request.into_inner();
        let limit = match limit {
            0 => ENTRIES_DEFAULT,
            1..=ENTRIES_MAX => limit,
            _ => {
                return Err(EditError::from(InvalidField::new(
                    "limit",
                    limit,
                    format!("at most {ENTRIES_MAX}"),
                ))
                .into());
            }
        };
        let ResourceRef { project, id } =
            self.api.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        self.api.editor.object::<BalancerRecord>(Kind::Balancer, &project, id).await?;
        let mut listeners = self
            .api
            .editor
            .objects::<ListenerRecord>(Kind::Listener, &project)
            .await
            .map_err(EditError::from)?;
        listeners.retain(|listener| listener.record.balancer == id);
        let listener_ids = listeners.iter().map(|listener| listener.id.to_string()).collect();
        let query = GetNodeTrafficRequest { project_id: project, listener_ids, limit, ..Default::default() };
        let GetNodeTrafficResponse { mut entries, mut warnings, .. } = self.collect(&query).await?;
        entries.sort_by(|one, other| one.time.cmp(&other.time));
        entries.drain(..entries.len().saturating_sub(limit as usize));
        if !listeners.iter().any(|listener| listener.record.handling.access_log) {
            warnings.push(
                "the access log is off; enable it with: photon lb listener update LISTENER --access-log"
                    .to_owned(),
            );
        }
        Ok(Response::new(GetAccessLogResponse { entries, warnings }))
    }

    async fn get_member_stats(
        &self,
        request: Request<GetMemberStatsRequest>,
    ) -> Result<Response<GetMemberStatsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetMemberStatsRequest { project, pool } = request.into_inner();
        let ResourceRef { project, id } = self.api.find(&caller, &project, Kind::Pool, &pool).await?;
        self.api.editor.object::<PoolRecord>(Kind::Pool, &project, id).await?;
        let merged =
            self.collect(&GetNodeTrafficRequest { pool_id: id.to_string(), ..Default::default() }).await?;
        let mut by_member = BTreeMap::<_, Vec<_>>::new();
        for member in &merged.members {
            by_member.entry((&member.address, &member.member_id)).or_default().push(member);
        }
        let members = by_member.values().map(|nodes| total(nodes)).collect();
        Ok(Response::new(GetMemberStatsResponse { members, warnings: merged.warnings }))
    }

    async fn check_member(
        &self,
        request: Request<CheckMemberRequest>,
    ) -> Result<Response<CheckMemberResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let CheckMemberRequest { project, pool, member } = request.into_inner();
        let ResourceRef { project, id } = self.api.find(&caller, &project, Kind::Pool, &pool).await?;
        let pool = self.api.editor.object::<PoolRecord>(Kind::Pool, &project, id).await?.record;
        let (_, _, member) = self.api.editor.member(&project, id, &member).await?;
        if let Some(reason) = member.broken_reason() {
            return Ok(Response::new(CheckMemberResponse { has_passed: false, reason }));
        }
        let query = GetNodeTrafficRequest {
            pool_id: id.to_string(),
            checked_member_id: member.id.to_string(),
            ..Default::default()
        };
        let check_time =
            Duration::from_millis(pool.enabled_monitor().map_or(0, |monitor| monitor.timeout_ms));
        Box::pin(self.check_on_nodes(&query, NODE_TIMEOUT + check_time)).await.map(Response::new)
    }

    async fn get_node_traffic(
        &self,
        request: Request<GetNodeTrafficRequest>,
    ) -> Result<Response<GetNodeTrafficResponse>, Status> {
        Caller::admit_to(&request, Action::Admin, &Resource::Namespace(NAMESPACE.name))?;
        let local = self
            .local
            .as_ref()
            .ok_or_else(|| Status::failed_precondition("this process has no [node] section"))?;
        local.read(request.into_inner()).await.map(Response::new)
    }
}

/// Sums one member's counters from at least one node.
fn total(nodes: &[&MemberCounters]) -> MemberStats {
    let sum = |counter: fn(&MemberCounters) -> u64| nodes.iter().copied().map(counter).sum::<u64>();
    let bucket = |index: usize| nodes.iter().filter_map(|node| node.latency_counts.get(index)).sum();
    let counts: Vec<u64> = (0..nodes[0].latency_counts.len()).map(bucket).collect();
    MemberStats {
        member_id: nodes[0].member_id.clone(),
        address: nodes[0].address.clone(),
        active: sum(|node| node.active),
        requests: sum(|node| node.requests),
        errors: sum(|node| node.errors),
        latency_mean_us: sum(|node| node.latency_sum_us) / counts.iter().sum::<u64>().max(1),
        latency_p50_us: percentile_us(&counts, 50),
        latency_p99_us: percentile_us(&counts, 99),
    }
}
