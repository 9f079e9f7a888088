//! The `Usage` service: sums the traffic histories of all nodes. A node that fails yields a warning.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use fiberlb_proto::v1::{
    GetLoadBalancerUsageRequest, ReadHistoryRequest, ReadHistoryResponse, UsageFigures, UsageHistory,
    UsagePoint, usage_peers_client::UsagePeersClient, usage_peers_server::UsagePeers, usage_server::Usage,
};
use futures::future::join_all;
use photon_runtime::{Action, Context, Resource, advice::invalid_field, roster::Roster};
use photon_usage::{History, Range, Window, unix_s};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef};
use crate::{
    editor::EditError,
    metadata::{
        NAMESPACE,
        keys::Kind,
        records::{BalancerRecord, ListenerRecord, NodeRecord},
    },
    stats::{NodeHistory, figures},
};

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct UsageApi {
    pub(crate) api: Api,
    /// `None`: this process has no data plane.
    pub(crate) local: Option<NodeHistory>,
    /// The list of the cloud's nodes, if it has one.
    pub(crate) roster_file: Option<PathBuf>,
    pub(crate) context: Context,
}

#[tonic::async_trait]
impl Usage for UsageApi {
    async fn get_load_balancer_usage(
        &self,
        request: Request<GetLoadBalancerUsageRequest>,
    ) -> Result<Response<UsageHistory>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetLoadBalancerUsageRequest { project, load_balancer, range } = request.into_inner();
        let ResourceRef { project, id } =
            self.api.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let balancer = self.api.editor.object::<BalancerRecord>(Kind::Balancer, &project, id).await?;
        let window = Window::new(parse_range(range)?, unix_s());
        let nodes = self.nodes_with_history(&project, id).await?;
        let living = self.api.nodes.living().await.map_err(EditError::from)?;
        let mut queries = Vec::new();
        for node in &nodes {
            let request = ReadHistoryRequest {
                node: node.clone(),
                load_balancer_id: id.to_string(),
                range,
                end_unix_s: window.end_unix_s(),
            };
            queries.push(timeout(NODE_TIMEOUT, self.query(living.get(node), request)));
        }
        let outcomes = join_all(queries).await;
        let mut history = History::new(window);
        let mut warnings = Vec::new();
        for (node, outcome) in nodes.iter().zip(outcomes) {
            match outcome.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("timed out"))) {
                Ok(response) => history.add(&response.slots),
                Err(status) => {
                    warnings.push(format!("node {node} {}, so its traffic is missing", reason(&status)))
                }
            }
        }
        Ok(Response::new(to_proto(&history, balancer.record.stamp.created_unix_ms, warnings)))
    }
}

#[tonic::async_trait]
impl UsagePeers for UsageApi {
    async fn read_history(
        &self,
        request: Request<ReadHistoryRequest>,
    ) -> Result<Response<ReadHistoryResponse>, Status> {
        Caller::admit_to(&request, Action::Read, &Resource::Namespace(NAMESPACE.name))?;
        let local = self.local_history(&request.get_ref().node);
        let local = local.ok_or_else(|| Status::failed_precondition("has the address of another node"))?;
        read_local(local, request.get_ref()).await.map(Response::new)
    }
}

impl UsageApi {
    fn local_history(&self, node: &str) -> Option<&NodeHistory> {
        self.local.as_ref().filter(|local| local.node == node)
    }

    /// Returns the nodes that may have a share of a load balancer's history. A stopped node has no status record,
    /// so it is known only by its counters. Those outlive the node, which the roster shows.
    async fn nodes_with_history(&self, project: &str, balancer: Uuid) -> Result<BTreeSet<String>, EditError> {
        let mut listeners = self.api.editor.objects::<ListenerRecord>(Kind::Listener, project).await?;
        listeners.retain(|listener| listener.record.balancer == balancer);
        let listeners = listeners.iter().map(|listener| listener.id).collect();
        let registered = self.api.nodes.all().await?;
        let mut nodes = self.api.nodes.contributors(&listeners).await?;
        nodes.retain(|node| !registered.contains_key(node));
        if !nodes.is_empty()
            && let Some(Ok(roster)) = self.roster_file.as_deref().map(Roster::read)
        {
            nodes.retain(|node| roster.machines.iter().any(|member| member.name == *node));
        }
        nodes.extend(registered.into_keys());
        Ok(nodes)
    }

    /// Reads one node's share. `record` is `None` for a node that is dead or stopped.
    async fn query(
        &self,
        record: Option<&NodeRecord>,
        request: ReadHistoryRequest,
    ) -> Result<ReadHistoryResponse, Status> {
        if let Some(local) = self.local_history(&request.node) {
            return read_local(local, &request).await;
        }
        let url = &record.ok_or_else(|| Status::failed_precondition("is down"))?.api_url;
        if url.is_empty() {
            return Err(Status::unimplemented("the node has no URL"));
        }
        let channel = photon_addresses::channel("registry.address", url, &self.context)
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(UsagePeersClient::new(channel).read_history(request).await?.into_inner())
    }
}

async fn read_local(
    local: &NodeHistory,
    request: &ReadHistoryRequest,
) -> Result<ReadHistoryResponse, Status> {
    let id = request.load_balancer_id.parse();
    let id = id.map_err(|_malformed| invalid_field("load_balancer_id", "expected a UUID"))?;
    let window = Window::new(parse_range(request.range)?, request.end_unix_s);
    match local.read(id, window).await {
        Ok(history) => Ok(ReadHistoryResponse { slots: history.encode() }),
        Err(error) => Err(Status::failed_precondition(format!("cannot access its usage history: {error}"))),
    }
}

fn parse_range(number: i32) -> Result<Range, Status> {
    Range::from_api(number)
        .ok_or_else(|| invalid_field("range", format!("{number} is not an hour, day, week or month")))
}

/// Describes a node's failure for users. Transport errors are not quoted, because they contain addresses.
fn reason(status: &Status) -> &str {
    match status.code() {
        Code::FailedPrecondition => status.message(),
        Code::Unimplemented => "runs a version without usage figures",
        Code::Unauthenticated | Code::PermissionDenied => "refuses this node's certificate",
        _ => "does not answer",
    }
}

/// Converts a history, without the idle steps before the load balancer was created.
fn to_proto(history: &History, created_unix_ms: u64, warnings: Vec<String>) -> UsageHistory {
    let window = history.window();
    let step_s = window.range().step_s();
    let points = history.points().map(|point| UsagePoint {
        unix_ms: point.unix_s * 1_000,
        mean: Some(figures(point.mean)),
        peak: Some(figures(point.peak)),
    });
    let is_before_creation = |point: &UsagePoint| {
        point.unix_ms + step_s * 1_000 <= created_unix_ms && point.peak == Some(UsageFigures::default())
    };
    UsageHistory {
        start_unix_ms: window.start_unix_s() * 1_000,
        end_unix_ms: window.end_unix_s() * 1_000,
        step_s,
        points: points.skip_while(is_before_creation).collect(),
        warnings,
    }
}
