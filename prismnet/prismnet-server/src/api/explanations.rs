//! The `Explanations` gRPC service: reachability analysis, packet traces and flow logs.

use std::net::IpAddr;

use metadata_store::MetadataStore as _;
use photon_runtime::{Action, advice::Fix};
use prismnet_proto::v1::{
    self, ListFlowsRequest, ListFlowsResponse, TraceRequest, TraceResponse, WhyRequest, WhyResponse,
    explanations_server::Explanations,
};
use tokio::task::block_in_place;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::PortRecord,
    },
    spec::{self, InvalidField},
    why::{Diagnosis, Outcome, QueryEndpoint, ReachabilityQuery, Step, TenantView, Traffic},
};

impl Api {
    /// Resolves a request's `from` or `to` field to a port, an address or the hosts.
    async fn resolve_endpoint(
        &self,
        caller: &Caller,
        project: &str,
        (field, value): (&str, &str),
    ) -> Result<QueryEndpoint, Status> {
        if value.is_empty() {
            let accepted = "a port's name, id or address, or an external address";
            return Err(EditError::from(InvalidField::new(field, "nothing", accepted)).into());
        }
        if value.parse::<IpAddr>().is_ok() {
            return Ok(QueryEndpoint::Address(spec::parse_address(field, value).map_err(EditError::from)?));
        }
        let ResourceRef { project, id } = match self.find(caller, project, Kind::Port, value).await {
            Err(status) if status.code() == tonic::Code::NotFound && matches!(value, "hosts" | "host") => {
                return Ok(QueryEndpoint::Host);
            }
            result => result?,
        };
        let port: Stored<PortRecord> = self.editor.object(Kind::Port, &project, id).await?;
        Ok(QueryEndpoint::Port(port.id))
    }

    /// Builds a reachability query from a request's source, destination, protocol and port.
    pub(super) async fn reachability_query(
        &self,
        caller: &Caller,
        project: &str,
        (from, to, protocol, port): (&str, &str, u32, u32),
    ) -> Result<ReachabilityQuery, Status> {
        Ok(ReachabilityQuery {
            from: self.resolve_endpoint(caller, project, ("from", from)).await?,
            to: self.resolve_endpoint(caller, project, ("to", to)).await?,
            traffic: parse_traffic(protocol, port).map_err(EditError::from)?,
        })
    }

    /// Loads the networks visible to the caller at one revision, for a query about `project`.
    ///
    /// This scans all records. Queries are rare, so a cache in every process would cost more.
    pub(super) async fn tenant_view(
        &self,
        caller: &Caller,
        project: String,
    ) -> Result<TenantView, EditError> {
        let mut view = TenantView::new(project, caller.sees_all());
        view.vxlan_port = self.data_plane.as_ref().map(|node| node.vxlan_port);
        let mut records = self.editor.store().stream_under(keys::PREFIX);
        while let Some(record) = records.try_next().await? {
            view.add_record(&record, caller.sees(keys::project_of(&record.key)));
        }
        let nodes = self.nodes.living().await?;
        Ok(block_in_place(|| view.complete(nodes)))
    }
}

#[tonic::async_trait]
impl Explanations for Api {
    async fn why(&self, request: Request<WhyRequest>) -> Result<Response<WhyResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let WhyRequest { project, from, to, protocol, port } = request.into_inner();
        let scope = self.projects.resolve(&caller, &project).await?;
        let query = self.reachability_query(&caller, &project, (&from, &to, protocol, port)).await?;
        let view = self.tenant_view(&caller, scope).await?;
        Ok(Response::new(why_response(view.diagnose(&query)?)))
    }

    async fn trace(&self, request: Request<TraceRequest>) -> Result<Response<TraceResponse>, Status> {
        self.trace_packet(request).await.map(Response::new)
    }

    async fn list_flows(
        &self,
        request: Request<ListFlowsRequest>,
    ) -> Result<Response<ListFlowsResponse>, Status> {
        self.collect_flows(request).await.map(Response::new)
    }
}

/// Validates a request's protocol and port.
pub(super) fn parse_traffic(protocol: u32, port: u32) -> Result<Traffic, InvalidField> {
    let valid_port = u16::try_from(port).ok().filter(|port| *port > 0);
    let valid_port = valid_port.ok_or_else(|| InvalidField::new("port", port, "1 to 65535"));
    match protocol {
        1 | 58 => Ok(Traffic::Ping),
        6 => valid_port.map(Traffic::Tcp),
        17 => valid_port.map(Traffic::Udp),
        33 | 132 | 136 => valid_port.map(|port| Traffic::Ports(protocol.to_le_bytes()[0], port)),
        _ => Err(InvalidField::new(
            "protocol",
            protocol,
            "6 (TCP), 17 (UDP), 132 (SCTP), 33 (DCCP), 136 (UDP-Lite), or 1 and 58 (pings)",
        )),
    }
}

pub(super) fn fix_to_proto(fix: Fix) -> v1::Fix {
    v1::Fix { kind: fix.kind, arguments: fix.arguments }
}

fn why_response(diagnosis: Diagnosis) -> WhyResponse {
    let outcome = match diagnosis.outcome {
        Outcome::Reached => v1::Outcome::Reached,
        Outcome::OneWay => v1::Outcome::OneWay,
        Outcome::Stopped => v1::Outcome::Stopped,
        Outcome::Beyond => v1::Outcome::Beyond,
    };
    let (from_address, to_address) = match diagnosis.addresses {
        Some((from, to)) => (from.to_string(), to.to_string()),
        None => (String::new(), String::new()),
    };
    WhyResponse {
        outcome: outcome.into(),
        remedy: diagnosis.remedy(),
        message: diagnosis.message,
        fix: diagnosis.fix.map(fix_to_proto),
        steps: diagnosis.steps.into_iter().map(step_to_proto).collect(),
        from_address,
        to_address,
        reason: diagnosis.reason.to_owned(),
    }
}

pub(super) fn step_to_proto(Step { passes, message, rule }: Step) -> v1::Step {
    let rule_id = rule.as_ref().map(Uuid::to_string).unwrap_or_default();
    v1::Step { passes, message, rule_id }
}
