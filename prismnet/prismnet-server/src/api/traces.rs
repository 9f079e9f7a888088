//! Packet traces: simulates a packet in the eBPF program of each node on its path.

use photon_runtime::{Action, Token, errors::chain};
use prismnet_proto::v1::{self, Arrival, TraceRequest, TraceResponse};
use tonic::{Request, Response, Status};

use super::{Api, Caller, explanations::step_to_proto, peers};
use crate::{
    editor::EditError,
    reconciler::{PacketOrigin, TraceError},
    spec,
    why::{NodeTrace, TunnelHop},
};

impl Api {
    /// Simulates the packet on this node, or forwards the request to the source port's node. If the packet is
    /// tunnelled, continues the trace on the next node.
    pub(super) async fn trace_packet(&self, request: Request<TraceRequest>) -> Result<TraceResponse, Status> {
        let token = peers::bearer_token(&request);
        let caller = Caller::admit_operator(&request, Action::Read)?;
        let mut request = request.into_inner();
        let scope = self.projects.resolve(&caller, &request.project).await?;
        let fields = (request.from.as_str(), request.to.as_str(), request.protocol, request.port);
        let query = self.reachability_query(&caller, &request.project, fields).await?;
        let view = self.tenant_view(&caller, scope).await?;
        let (node, origin, frame) = match request.arrival.take() {
            None => {
                let packet = view.trace_packet(&query)?;
                (packet.node, PacketOrigin::Sent(packet.port), packet.frame)
            }
            Some(Arrival { machine_address, vni, frame }) => {
                let from = spec::parse_address("arrival.machine_address", &machine_address)
                    .map_err(EditError::from)?;
                (request.machine.clone(), PacketOrigin::Received(from, vni), frame)
            }
        };
        if self.local_node.as_ref() != Some(&node) {
            // Never redirect a request that another node forwarded, or it could loop.
            if !request.machine.is_empty() {
                return Err(Status::failed_precondition(format!("this is not node {}", request.machine)));
            }
            let response = self.trace_on_node(&node, request, token).await;
            return response.map_err(|cause| peer_error(&node, &cause));
        }
        let data_plane =
            self.data_plane.as_ref().ok_or_else(|| Status::unavailable("the node has no data path"))?;
        let run = data_plane.tracer.run(origin, frame).await.map_err(trace_error_status)?;
        let NodeTrace { steps, reason, next } = view.describe_test_run((&node, origin), &run, query.traffic);
        let arrives = next.is_none() && steps.last().is_some_and(|last| last.passes);
        let steps = steps.into_iter().map(step_to_proto).collect();
        let mut response = TraceResponse {
            arrives,
            reason: reason.to_owned(),
            stages: vec![v1::Stage { machine: node, steps }],
        };
        if let Some(TunnelHop { node, from, vni }) = next {
            let arrival = Some(Arrival { machine_address: from.to_string(), vni, frame: run.frame });
            let rest = self.trace_on_node(&node, TraceRequest { arrival, ..request }, token).await;
            let rest = rest.unwrap_or_else(|cause| {
                let message = peer_error(&node, &cause).message().to_owned();
                let steps = vec![v1::Step { message, ..v1::Step::default() }];
                TraceResponse { stages: vec![v1::Stage { machine: node, steps }], ..TraceResponse::default() }
            });
            response.stages.extend(rest.stages);
            response.arrives = rest.arrives;
            response.reason = rest.reason;
        }
        Ok(response)
    }

    /// Forwards a trace request to another node.
    async fn trace_on_node(
        &self,
        node: &str,
        request: TraceRequest,
        token: Option<Token>,
    ) -> Result<TraceResponse, String> {
        let nodes = self.nodes.living().await.map_err(|error| chain(&error).to_string())?;
        let record = nodes.get(node).ok_or("the node is down")?;
        let mut peer =
            self.peers.connect_lazy(&record.api, token).map_err(|error| chain(&error).to_string())?;
        let request = TraceRequest { machine: node.to_owned(), ..request };
        let result = peer.trace(request).await;
        result.map(Response::into_inner).map_err(|status| status.message().to_owned())
    }
}

fn peer_error(node: &str, cause: &str) -> Status {
    Status::unavailable(format!("node {node} could not trace the packet: {cause}"))
}

fn trace_error_status(error: TraceError) -> Status {
    let message = chain(&error).to_string();
    match error {
        TraceError::ShuttingDown => Status::unavailable(message),
        _ => Status::failed_precondition(message),
    }
}
