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

/// What somebody wants to know of, and may.
struct FlowFilter {
    /// `None`: all of them.
    project: Option<String>,
    port: Option<Uuid>,
    refused: bool,
}

impl FlowFilter {
    fn has(&self, line: &Line) -> bool {
        self.project.as_ref().is_none_or(|project| *project == line.project)
            && self.port.is_none_or(|port| port == line.port)
            && (!self.refused || line.event == EventKind::Refused)
    }
}

impl Api {
    /// What this machine has written down, and what all others say.
    pub(super) async fn flows(
        &self,
        request: Request<ListFlowsRequest>,
    ) -> Result<ListFlowsResponse, Status> {
        let (token, caller) = (peers::token(&request), Caller::admit(&request, Action::Read)?);
        let request = request.into_inner();
        let wanted = FlowFilter {
            project: self.projects.scope(&caller, &request.project).await?,
            port: match request.port.as_str() {
                "" => None,
                named => Some(self.find(&caller, &request.project, Kind::Port, named).await?.id),
            },
            refused: request.refused,
        };
        let is_asked = |machine: &str| request.machine.is_empty() || request.machine == machine;
        let mut all = match self.machine.as_deref().filter(|own| is_asked(own)) {
            Some(own) => self.own_flows(own, &request, &wanted)?,
            None => ListFlowsResponse::default(),
        };
        let machines = self.machines.living().await.map_err(EditError::from)?.into_iter();
        let others = machines.filter(|(name, _)| is_asked(name) && self.machine.as_ref() != Some(name));
        let answers = others.map(|(name, record)| self.flows_of(name, record.api, &request, token.clone()));
        for (name, answer) in join_all(answers).await {
            match answer {
                Ok(answer) => {
                    all.records.extend(answer.records);
                    all.positions.extend(answer.positions);
                    all.has_more |= answer.has_more;
                    all.lost_records += answer.lost_records;
                }
                Err(error) => {
                    let machine = name.as_str();
                    tracing::debug!(
                        error = error.as_str(),
                        machine,
                        "a machine does not say which flows it has had"
                    );
                    // The next request goes on where this one has begun.
                    let position = request.positions.get(machine).cloned();
                    all.positions.extend(position.map(|position| (name.clone(), position)));
                    all.unanswered.push(name);
                }
            }
        }
        all.records.sort_by_key(|record| record.unix_ms);
        Ok(all)
    }

    fn own_flows(
        &self,
        own: &str,
        request: &ListFlowsRequest,
        wanted: &FlowFilter,
    ) -> Result<ListFlowsResponse, Status> {
        let Some(witness) = &self.witness else { return Ok(ListFlowsResponse::default()) };
        let from = request.positions.get(own).and_then(|position| position.parse().ok());
        let since_unix_ms = u64::try_from(request.since_unix_ms).unwrap_or_default();
        let page = block_in_place(|| witness.archive.read(from, since_unix_ms, |line| wanted.has(line)));
        let page =
            page.map_err(|error| Status::internal(format!("the flows of {own} cannot be read: {error}")))?;
        Ok(ListFlowsResponse {
            records: page.lines.into_iter().map(|line| record(own, line)).collect(),
            positions: [(own.to_owned(), page.position.to_string())].into(),
            has_more: !page.is_last,
            lost_records: witness.archive.lost().get(),
            unanswered: Vec::new(),
        })
    }

    /// What another machine says, by its name; or why it says nothing.
    async fn flows_of(
        &self,
        machine: String,
        api: String,
        request: &ListFlowsRequest,
        token: Option<Token>,
    ) -> (String, Result<ListFlowsResponse, String>) {
        let mut peer = match self.peers.at(&api, token) {
            Ok(peer) => peer,
            Err(error) => return (machine, Err(chain(&error).to_string())),
        };
        let request = ListFlowsRequest { machine: machine.clone(), ..request.clone() };
        let answered = peer.list_flows(request).await;
        (machine, answered.map(Response::into_inner).map_err(|status| status.to_string()))
    }
}

fn record(machine: &str, line: Line) -> FlowRecord {
    let event = match line.event {
        EventKind::Began => FlowEvent::Began,
        EventKind::Ended => FlowEvent::Ended,
        EventKind::Refused => FlowEvent::Refused,
    };
    FlowRecord {
        machine: machine.to_owned(),
        unix_ms: wire::signed(line.unix_ms),
        event: event.into(),
        flow_id: line.flow,
        began_unix_ms: wire::signed(line.began_unix_ms),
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
