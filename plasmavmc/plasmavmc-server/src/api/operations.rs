//! Operations: what is under way with instances.

use std::{future::pending, time::Duration};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use metadata_store::Version;
use photon_records::unix_ms;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    self, CancelOperationRequest, GetOperationRequest, OperationState, WatchOperationRequest,
    operations_server::Operations,
};
use tokio::{sync::watch, time::timeout};
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    editor::{DeleteInstance, EditError, MoveInstance, PowerOrder, SetPower, Stored},
    metadata::{keys::Kind, records::InstanceRecord},
    spec::{Invalid, quoted},
    status::{Observation, Operation, Order, Outcome, Remedy},
};

/// Between two looks at an operation of which nothing is heard: its machine may be gone, or its time over.
const LOOK_EVERY: Duration = Duration::from_secs(5);

impl Api {
    /// The operation that leads an instance to what was just changed.
    pub(super) async fn begun(
        &self,
        stored: Stored<InstanceRecord>,
    ) -> Result<Response<v1::Operation>, Status> {
        let sight = self.guests.sight().await.map_err(EditError::from)?;
        // A deletion removes the instance's report, which the cache may not have seen yet.
        let sight = if stored.record.is_going { sight.without_reports() } else { sight };
        let operation = Operation { instance: stored.id, generation: stored.record.generation };
        let order = Order::last(&stored.record);
        Ok(Response::new(shown(operation, Some(&order), stored, &sight)))
    }

    /// Finds an operation by its id, with its instance.
    async fn operation(&self, caller: &Caller, id: &str) -> Result<Watched, Status> {
        let accepted = "an id returned by a call that starts an operation";
        let operation: Operation =
            id.parse().map_err(|()| EditError::from(Invalid::new("id", quoted(id), accepted)))?;
        let missing = || Status::not_found(format!("there is no operation {id}; its instance may be gone"));
        let home = self.editor.home(operation.instance).await.map_err(EditError::from)?;
        let project = home.filter(|project| caller.sees(project)).ok_or_else(missing)?;
        let mut watched = Watched { operation, project, machine: String::new(), order: None };
        match self.look(&mut watched).await? {
            Some((stored, _)) if stored.record.generation >= operation.generation => Ok(watched),
            _ => Err(missing()),
        }
    }

    /// The instance of an operation as it is now, and what its machine says. `None`: it is gone.
    async fn look(
        &self,
        watched: &mut Watched,
    ) -> Result<Option<(Stored<InstanceRecord>, Observation)>, Status> {
        // In this order, or a machine would be ahead of what is wanted.
        let sight = self.guests.sight().await.map_err(EditError::from)?;
        let instance = watched.operation.instance;
        let found = self.editor.get::<InstanceRecord>(Kind::Instance, &watched.project, instance).await;
        let stored = match found {
            Err(EditError::Missing { .. }) => return Ok(None),
            found => found?,
        };
        watched.machine.clone_from(&stored.record.machine);
        if watched.order.is_none() {
            watched.order = watched.operation.order(&stored.record);
        }
        Ok(Some((stored, sight)))
    }
}

/// An operation, and what was found out about it.
#[derive(Debug)]
struct Watched {
    operation: Operation,
    project: String,
    /// Where its instance is.
    machine: String,
    /// What it is for, if somebody has looked before the next change.
    order: Option<Order>,
}

impl Watched {
    async fn now(&mut self, api: &Api) -> Result<v1::Operation, Status> {
        let found = api.look(self).await?;
        Ok(match found {
            Some((stored, sight)) => shown(self.operation, self.order.as_ref(), stored, &sight),
            None => self.gone(),
        })
    }

    /// The operation after the end of its instance.
    fn gone(&self) -> v1::Operation {
        let known = blank(self.operation, &self.project, self.order.as_ref());
        if known.kind == "delete" {
            return v1::Operation { state: OperationState::Done.into(), percent: 100, ..known };
        }
        let error = "the instance was deleted".to_owned();
        v1::Operation { state: OperationState::Superseded.into(), error, ..known }
    }
}

/// Somebody who is told how an operation goes on.
struct Listener {
    api: Api,
    watched: Watched,
    changes: watch::Receiver<Version>,
    told: Option<v1::Operation>,
}

impl Listener {
    /// What is new, and the listener, unless it was the last.
    async fn next(mut self) -> (Result<v1::Operation, Status>, Option<Self>) {
        loop {
            let heard = self.heard();
            match self.watched.now(&self.api).await {
                Ok(now) if self.told.as_ref() == Some(&now) => {}
                Ok(now) => {
                    let goes_on = now.state() == OperationState::Running;
                    self.told = Some(now.clone());
                    return (Ok(now), goes_on.then_some(self));
                }
                Err(status) => return (Err(status), None),
            }
            // Whatever has woken it, it looks at everything.
            drop(timeout(LOOK_EVERY, self.changed(heard)).await);
        }
    }

    /// When the machine has said something of the instance the last time.
    fn heard(&self) -> Version {
        self.api.guests.version(&self.watched.machine, self.watched.operation.instance)
    }

    /// Waits until it says something else.
    async fn changed(&mut self, heard: Version) {
        while self.heard() == heard {
            if self.changes.changed().await.is_err() {
                pending::<()>().await;
            }
        }
    }
}

#[tonic::async_trait]
impl Operations for Api {
    type WatchOperationStream = BoxStream<'static, Result<v1::Operation, Status>>;

    async fn get_operation(
        &self,
        request: Request<GetOperationRequest>,
    ) -> Result<Response<v1::Operation>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let mut watched = self.operation(&caller, &request.into_inner().id).await?;
        Ok(Response::new(watched.now(self).await?))
    }

    async fn watch_operation(
        &self,
        request: Request<WatchOperationRequest>,
    ) -> Result<Response<Self::WatchOperationStream>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let changes = self.guests.changes();
        let watched = self.operation(&caller, &request.into_inner().id).await?;
        let listener = Listener { api: self.clone(), watched, changes, told: None };
        let next = |listener: Option<Listener>| async move { Some(listener?.next().await) };
        let news = stream::unfold(Some(listener), next);
        Ok(Response::new(news.boxed()))
    }

    async fn cancel_operation(
        &self,
        request: Request<CancelOperationRequest>,
    ) -> Result<Response<v1::Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let mut watched = self.operation(&caller, &request.into_inner().id).await?;
        let refused =
            |why: &str| Status::failed_precondition(format!("the operation is not cancelled: {why}"));
        let (stored, sight) =
            self.look(&mut watched).await?.ok_or_else(|| refused("its instance is gone"))?;
        let Stored { project, id, version, record } = stored;
        let standing = sight.standing(id, &record);
        let Some(order) = watched.operation.order(&record) else {
            return Err(refused("the instance was changed again since"));
        };
        let outcome = watched.operation.outcome(Some(&order), (&record, &standing), unix_ms());
        if outcome != Outcome::Running {
            return Err(refused("it has ended"));
        }
        let author = caller.author();
        let (record, version) = match order.remedy(standing.state).map_err(refused)? {
            Remedy::Delete => {
                self.editor.edit(&project, &author, &DeleteInstance { id, expected: version }).await?
            }
            Remedy::Stay => {
                let change = MoveInstance {
                    id,
                    machine: Some(&record.machine),
                    patience_s: record.patience_s,
                    mode: v1::MoveMode::Unspecified,
                };
                self.editor.edit(&project, &author, &change).await?
            }
            Remedy::RunOn => {
                self.editor.edit(&project, &author, &SetPower { id, order: PowerOrder::Start }).await?
            }
        };
        self.begun(Stored { project, id, version, record }).await
    }
}

/// An operation of which nothing is known but what it is for.
fn blank(operation: Operation, project: &str, order: Option<&Order>) -> v1::Operation {
    v1::Operation {
        id: operation.to_string(),
        project_id: project.to_owned(),
        instance_id: operation.instance.to_string(),
        kind: order.map(|order| order.change.clone()).unwrap_or_default(),
        started_unix_ms: order.map_or(0, |order| wire::signed(order.began_unix_ms)),
        deadline_unix_ms: order.map_or(0, |order| wire::signed(order.deadline_unix_ms)),
        ..v1::Operation::default()
    }
}

/// An operation, and the instance that it is about.
fn shown(
    operation: Operation,
    order: Option<&Order>,
    stored: Stored<InstanceRecord>,
    sight: &Observation,
) -> v1::Operation {
    let standing = sight.standing(stored.id, &stored.record);
    let outcome = operation.outcome(order, (&stored.record, &standing), unix_ms());
    let known = blank(operation, &stored.project, order);
    let (state, percent, phase, error) = match outcome {
        Outcome::Running => {
            (OperationState::Running, standing.percent.into(), standing.reason.clone(), String::new())
        }
        Outcome::Done => (OperationState::Done, 100, String::new(), String::new()),
        Outcome::Failed(why) => (OperationState::Failed, 0, String::new(), why),
        Outcome::Superseded => {
            let why = format!("superseded by a newer change to the instance: {}", stored.record.change);
            (OperationState::Superseded, 0, String::new(), why)
        }
    };
    let instance = Some(wire::instance(stored, standing));
    v1::Operation { state: state.into(), percent, phase, error, instance, ..known }
}
