//! Queries the flow logs of all nodes.

use futures::future::join_all;
use photon_runtime::{Action, Token, errors::chain};
use prismnet_proto::v1::{FlowEvent, FlowRecord, ListFlowsRequest, ListFlowsResponse};
use tokio::task::block_in_place;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, peers, wire};
use crate::{
    editor::EditError,
    flows::{EventKind, Line},
    metadata::keys::Kind,
};

/// Selects the records that the caller requested and is allowed to see.
struct FlowFilter {
    /// `None` matches all projects.
    project: Option<String>,
    port: Option<Uuid>,
    refused_only: bool,
}

impl FlowFilter {
    fn matches(&self, line: &Line) -> bool {
        self.project.as_ref().is_none_or(|project| *project == line.project)
            && self.port.is_none_or(|port| port == line.port)
            && (!self.refused_only || line.event == EventKind::Refused)
    }
}

impl Api {
    /// Merges this node's flow log with those of the other live nodes.
    pub(super) async fn collect_flows(
        &self,
        request: Request<ListFlowsRequest>,
    ) -> Result<ListFlowsResponse, Status> {
        let token = peers::bearer_token(&request);
        let caller = Caller::admit(&request, Action::Read)?;
        let request = request.into_inner();
        let filter = FlowFilter {
            project: self.projects.scope(&caller, &request.project).await?,
            port: match request.port.as_str() {
                "" => None,
                name_or_id => Some(self.find(&caller, &request.project, Kind::Port, name_or_id).await?.id),
            },
            refused_only: request.refused,
        };
        let is_selected = |node: &str| request.machine.is_empty() || request.machine == node;
        let mut merged = match self.local_node.as_deref().filter(|local_node| is_selected(local_node)) {
            Some(local_node) => self.local_flows(local_node, &request, &filter)?,
            None => ListFlowsResponse::default(),
        };
        let nodes = self.nodes.living().await.map_err(EditError::from)?.into_iter();
        let remote_nodes =
            nodes.filter(|(name, _)| is_selected(name) && self.local_node.as_ref() != Some(name));
        let queries =
            remote_nodes.map(|(name, record)| self.remote_flows(name, record.api, &request, token.clone()));
        for (name, response) in join_all(queries).await {
            match response {
                Ok(response) => {
                    merged.records.extend(response.records);
                    merged.positions.extend(response.positions);
                    merged.has_more |= response.has_more;
                    merged.lost_records += response.lost_records;
                }
                Err(error) => {
                    let node = name.as_str();
                    tracing::debug!(error = error.as_str(), machine = node, "cannot query a node's flow log");
                    // Keep this node's position, so that the next request retries from it.
                    let position = request.positions.get(node).cloned();
                    merged.positions.extend(position.map(|position| (name.clone(), position)));
                    merged.unanswered.push(name);
                }
            }
        }
        merged.records.sort_by_key(|record| record.unix_ms);
        Ok(merged)
    }

    fn local_flows(
        &self,
        local_node: &str,
        request: &ListFlowsRequest,
        filter: &FlowFilter,
    ) -> Result<ListFlowsResponse, Status> {
        let Some(data_plane) = &self.data_plane else { return Ok(ListFlowsResponse::default()) };
        let from = request.positions.get(local_node).and_then(|position| position.parse().ok());
        let since_unix_ms = u64::try_from(request.since_unix_ms).unwrap_or_default();
        let page =
            block_in_place(|| data_plane.archive.read(from, since_unix_ms, |line| filter.matches(line)));
        let page = page.map_err(|error| {
            Status::internal(format!("the flows of {local_node} cannot be read: {error}"))
        })?;
        Ok(ListFlowsResponse {
            records: page.lines.into_iter().map(|line| flow_to_proto(local_node, line)).collect(),
            positions: [(local_node.to_owned(), page.position.to_string())].into(),
            has_more: !page.is_last,
            lost_records: data_plane.archive.lost().get(),
            unanswered: Vec::new(),
        })
    }

    /// Queries another node's flow log. Returns the node's name with the result.
    async fn remote_flows(
        &self,
        node: String,
        api: String,
        request: &ListFlowsRequest,
        token: Option<Token>,
    ) -> (String, Result<ListFlowsResponse, String>) {
        let mut peer = match self.peers.connect_lazy(&api, token) {
            Ok(peer) => peer,
            Err(error) => return (node, Err(chain(&error).to_string())),
        };
        let request = ListFlowsRequest { machine: node.clone(), ..request.clone() };
        let result = peer.list_flows(request).await;
        (node, result.map(Response::into_inner).map_err(|status| status.to_string()))
    }
}

fn flow_to_proto(node: &str, line: Line) -> FlowRecord {
    let event = match line.event {
        EventKind::Began => FlowEvent::Began,
        EventKind::Ended => FlowEvent::Ended,
        EventKind::Refused => FlowEvent::Refused,
    };
    FlowRecord {
        machine: node.to_owned(),
        unix_ms: wire::saturating_i64(line.unix_ms),
        event: event.into(),
        flow_id: line.flow,
        began_unix_ms: wire::saturating_i64(line.began_unix_ms),
        project_id: line.project,
        network_id: line.network.to_string(),
        port_id: line.port.to_string(),
        is_sent: line.is_sent,
        protocol: line.protocol.map(u32::from),
        local_address: line.local.to_string(),
        local_port: line.local_port.into(),
        remote_address: line.remote.map(|remote| remote.to_string()).unwrap_or_default(),
        remote_port: line.remote_port.into(),
        rule_id: line.rule.map(|rule| rule.to_string()).unwrap_or_default(),
        reason: line.reason.unwrap_or_default(),
        sent_packets: line.sent_packets,
        sent_bytes: line.sent_bytes,
        received_packets: line.received_packets,
        received_bytes: line.received_bytes,
    }
}
