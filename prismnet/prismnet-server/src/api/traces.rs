//! The way of a packet, as the program itself decides it at each machine that the packet would pass.

use photon_runtime::{Action, Token, errors::chain};
use prismnet_proto::v1::{self, Arrival, TraceRequest, TraceResponse};
use tonic::{Request, Response, Status};

use super::{Api, Caller, explanations::step, peers};
use crate::{
    editor::EditError,
    reconciler::{TraceError, Way},
    spec,
    why::{Next, Stage},
};

impl Api {
    /// Tries a packet here if its way is here, and asks the machine where it goes on for the rest.
    pub(super) async fn traced(&self, request: Request<TraceRequest>) -> Result<TraceResponse, Status> {
        let (token, caller) = (peers::token(&request), Caller::admit_operator(&request, Action::Read)?);
        let mut request = request.into_inner();
        let scope = self.projects.resolve(&caller, &request.project).await?;
        let ends = (request.from.as_str(), request.to.as_str(), request.protocol, request.port);
        let question = self.question(&caller, &request.project, ends).await?;
        let sight = self.sight(&caller, scope).await?;
        let (machine, way, frame) = match request.arrival.take() {
            None => {
                let packet = sight.described(&question)?;
                (packet.machine, Way::Sent(packet.port), packet.frame)
            }
            Some(Arrival { machine_address, vni, frame }) => {
                let from =
                    spec::address("arrival.machine_address", &machine_address).map_err(EditError::from)?;
                (request.machine.clone(), Way::Received(from, vni), frame)
            }
        };
        if self.machine.as_ref() != Some(&machine) {
            // A machine that was asked by another one asks nobody else: they would never end.
            if !request.machine.is_empty() {
                return Err(Status::failed_precondition(format!("this is not node {}", request.machine)));
            }
            let told = self.traced_at(&machine, request, token).await;
            return told.map_err(|why| unanswered(&machine, &why));
        }
        let witness =
            self.witness.as_ref().ok_or_else(|| Status::unavailable("the machine has no networks"))?;
        let trial = witness.trials.run(way, frame).await.map_err(untried)?;
        let Stage { steps, reason, next } = sight.tried((&machine, way), &trial, question.traffic);
        let arrives = next.is_none() && steps.last().is_some_and(|last| last.passes);
        let steps = steps.into_iter().map(step).collect();
        let mut told =
            TraceResponse { arrives, reason: reason.to_owned(), stages: vec![v1::Stage { machine, steps }] };
        if let Some(Next { machine, from, vni }) = next {
            let arrival = Some(Arrival { machine_address: from.to_string(), vni, frame: trial.frame });
            let rest = self.traced_at(&machine, TraceRequest { arrival, ..request }, token).await;
            let rest = rest.unwrap_or_else(|why| {
                let message = unanswered(&machine, &why).message().to_owned();
                let steps = vec![v1::Step { message, ..v1::Step::default() }];
                TraceResponse { stages: vec![v1::Stage { machine, steps }], ..TraceResponse::default() }
            });
            told.stages.extend(rest.stages);
            (told.arrives, told.reason) = (rest.arrives, rest.reason);
        }
        Ok(told)
    }

    /// What another machine says; or why it says nothing.
    async fn traced_at(
        &self,
        machine: &str,
        request: TraceRequest,
        token: Option<Token>,
    ) -> Result<TraceResponse, String> {
        let machines = self.machines.living().await.map_err(|error| chain(&error).to_string())?;
        let record = machines.get(machine).ok_or("it is not there")?;
        let mut peer = self.peers.at(&record.api, token).map_err(|error| chain(&error).to_string())?;
        let request = TraceRequest { machine: machine.to_owned(), ..request };
        let answered = peer.trace(request).await;
        answered.map(Response::into_inner).map_err(|status| status.message().to_owned())
    }
}

fn unanswered(machine: &str, why: &str) -> Status {
    Status::unavailable(format!("node {machine} could not trace the packet: {why}"))
}

fn untried(error: TraceError) -> Status {
    let message = chain(&error).to_string();
    match error {
        TraceError::Ending => Status::unavailable(message),
        _ => Status::failed_precondition(message),
    }
}
