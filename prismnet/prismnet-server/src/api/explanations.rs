//! Explanations: whether somebody reaches somebody else, and what stops it; what the program does with a packet, and what has become of others.

use std::net::IpAddr;

use metadata_store::{MetadataStore as _, Page};
use photon_runtime::Action;
use prismnet_proto::v1::{
    self, ListFlowsRequest, ListFlowsResponse, TraceRequest, TraceResponse, WhyRequest, WhyResponse,
    explanations_server::Explanations,
};
use tokio::task::block_in_place;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, Place};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::PortRecord,
    },
    spec::{self, Invalid},
    why::{Diagnosis, End, Outcome, Question, Step, TenantView, Traffic},
};

impl Api {
    /// Whom a request names in a field.
    async fn end(&self, caller: &Caller, project: &str, (field, named): (&str, &str)) -> Result<End, Status> {
        if named.is_empty() {
            let accepted = "a port's name, id or address, or an address outside";
            return Err(EditError::from(Invalid::new(field, "nothing", accepted)).into());
        }
        if named.parse::<IpAddr>().is_ok() {
            return Ok(End::Address(spec::address(field, named).map_err(EditError::from)?));
        }
        let Place { project, id } = match self.find(caller, project, Kind::Port, named).await {
            Err(status) if status.code() == tonic::Code::NotFound && named == "host" => return Ok(End::Host),
            found => found?,
        };
        let port: Stored<PortRecord> = self.editor.object(Kind::Port, &project, id).await?;
        Ok(End::Port(port.id))
    }

    /// What a request asks: from whom, to whom, by which protocol and at which port.
    pub(super) async fn question(
        &self,
        caller: &Caller,
        project: &str,
        (from, to, protocol, port): (&str, &str, u32, u32),
    ) -> Result<Question, Status> {
        Ok(Question {
            from: self.end(caller, project, ("from", from)).await?,
            to: self.end(caller, project, ("to", to)).await?,
            traffic: traffic(protocol, port).map_err(EditError::from)?,
        })
    }

    /// What a caller may know of the networks, as one revision has it. `project` is the one that the question is about.
    ///
    /// All records are read for it. People ask seldom, and a copy in every process would cost more.
    pub(super) async fn sight(&self, caller: &Caller, project: String) -> Result<TenantView, EditError> {
        let (mut sight, mut token) = (TenantView::new(project, caller.sees_all()), None);
        loop {
            let Page { records, next, .. } =
                self.editor.store().scan(keys::PREFIX, 0, token.as_ref()).await?;
            for found in &records {
                sight.take(found, caller.sees(keys::project_of(&found.key)));
            }
            token = next;
            if token.is_none() {
                break;
            }
        }
        let machines = self.machines.living().await?;
        Ok(block_in_place(|| sight.complete(machines)))
    }
}

#[tonic::async_trait]
impl Explanations for Api {
    async fn why(&self, request: Request<WhyRequest>) -> Result<Response<WhyResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let WhyRequest { project, from, to, protocol, port } = request.into_inner();
        let scope = self.projects.resolve(&caller, &project).await?;
        let question = self.question(&caller, &project, (&from, &to, protocol, port)).await?;
        let sight = self.sight(&caller, scope).await?;
        Ok(Response::new(response(sight.why(&question)?)))
    }

    async fn trace(&self, request: Request<TraceRequest>) -> Result<Response<TraceResponse>, Status> {
        self.traced(request).await.map(Response::new)
    }

    async fn list_flows(
        &self,
        request: Request<ListFlowsRequest>,
    ) -> Result<Response<ListFlowsResponse>, Status> {
        self.flows(request).await.map(Response::new)
    }
}

/// What a request asks about.
pub(super) fn traffic(protocol: u32, port: u32) -> Result<Traffic, Invalid> {
    let found = u16::try_from(port).ok().filter(|port| *port > 0);
    let found = found.ok_or_else(|| Invalid::new("port", port, "1 to 65535"));
    match protocol {
        1 | 58 => Ok(Traffic::Ping),
        6 => found.map(Traffic::Tcp),
        17 => found.map(Traffic::Udp),
        33 | 132 | 136 => found.map(|port| Traffic::Ports(protocol.to_le_bytes()[0], port)),
        _ => Err(Invalid::new(
            "protocol",
            protocol,
            "6 (TCP), 17 (UDP), 132 (SCTP), 33 (DCCP), 136 (UDP-Lite), or 1 and 58 (pings)",
        )),
    }
}

fn response(told: Diagnosis) -> WhyResponse {
    let outcome = match told.outcome {
        Outcome::Reached => v1::Outcome::Reached,
        Outcome::OneWay => v1::Outcome::OneWay,
        Outcome::Stopped => v1::Outcome::Stopped,
        Outcome::Beyond => v1::Outcome::Beyond,
    };
    let [from_address, to_address] = match told.addresses {
        Some((from, to)) => [from, to].map(|address| address.to_string()),
        None => [String::new(), String::new()],
    };
    WhyResponse {
        outcome: outcome.into(),
        message: told.message,
        remedy: told.remedy,
        steps: told.steps.into_iter().map(step).collect(),
        from_address,
        to_address,
        reason: told.reason.to_owned(),
    }
}

pub(super) fn step(Step { passes, message, rule }: Step) -> v1::Step {
    let rule_id = rule.as_ref().map(Uuid::to_string).unwrap_or_default();
    v1::Step { passes, message, rule_id }
}
