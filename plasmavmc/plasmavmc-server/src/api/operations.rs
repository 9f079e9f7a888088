//! API handlers for long-running operations on instances.

use std::{future::pending, time::Duration};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use metadata_store::Version;
use photon_records::{declarations::dry_run, unix_ms};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    self, CancelOperationRequest, GetOperationRequest, OperationState, WatchOperationRequest,
    operations_server::Operations,
};
use tokio::{sync::watch, time::timeout};
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    editor::{DeleteInstance, EditError, MoveInstance, PowerAction, SetPower, Stored},
    metadata::{keys::Kind, records::InstanceRecord},
    spec::{InvalidField, quoted},
    status::{CancelAction, Observation, Operation, Outcome, RequestedChange},
};

/// How often an operation is rechecked without a new report, to detect a dead node or an expired deadline.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Api {
    /// Returns the operation for the change that was just committed.
    pub(super) async fn operation_response(
        &self,
        stored: Stored<InstanceRecord>,
    ) -> Result<Response<v1::Operation>, Status> {
        if dry_run::is_active() {
            Box::pin(self.complete_as_node(&stored)).await?;
        }
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        // A deletion removes the instance's report, which the cache may not have seen yet.
        let observation = if stored.record.is_going { observation.without_reports() } else { observation };
        let operation = Operation { instance: stored.id, generation: stored.record.generation };
        let order = RequestedChange::latest(&stored.record);
        Ok(Response::new(operation_to_proto(operation, Some(&order), stored, &observation)))
    }

    /// Finds an operation by its id, with its instance.
    async fn find_operation(&self, caller: &Caller, id: &str) -> Result<OperationTracker, Status> {
        let accepted = "an id returned by a call that starts an operation";
        let operation: Operation =
            id.parse().map_err(|()| EditError::from(InvalidField::new("id", quoted(id), accepted)))?;
        let not_found = || Status::not_found(format!("there is no operation {id}; its instance may be gone"));
        let owner = self.editor.owning_project(operation.instance).await.map_err(EditError::from)?;
        let project = owner.filter(|project| caller.sees(project)).ok_or_else(not_found)?;
        let mut tracker = OperationTracker { operation, project, node: String::new(), order: None };
        match self.refresh_operation(&mut tracker).await? {
            Some((stored, _)) if stored.record.generation >= operation.generation => Ok(tracker),
            _ => Err(not_found()),
        }
    }

    /// Reads the operation's instance and the nodes' reports. Returns `None` if the instance has been
    /// deleted.
    async fn refresh_operation(
        &self,
        tracker: &mut OperationTracker,
    ) -> Result<Option<(Stored<InstanceRecord>, Observation)>, Status> {
        // Read the reports first, so that they cannot be newer than the record.
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let instance = tracker.operation.instance;
        let result = self.editor.get::<InstanceRecord>(Kind::Instance, &tracker.project, instance).await;
        let stored = match result {
            Err(EditError::Missing { .. }) => return Ok(None),
            result => result?,
        };
        tracker.node.clone_from(&stored.record.machine);
        if tracker.order.is_none() {
            tracker.order = tracker.operation.requested_change(&stored.record);
        }
        Ok(Some((stored, observation)))
    }
}

/// An operation and the details learned about it so far.
#[derive(Debug)]
struct OperationTracker {
    operation: Operation,
    project: String,
    /// The instance's node.
    node: String,
    /// The requested change, if it was read before a later change replaced it.
    order: Option<RequestedChange>,
}

impl OperationTracker {
    async fn current(&mut self, api: &Api) -> Result<v1::Operation, Status> {
        let result = api.refresh_operation(self).await?;
        Ok(match result {
            Some((stored, observation)) => {
                operation_to_proto(self.operation, self.order.as_ref(), stored, &observation)
            }
            None => self.after_deletion(),
        })
    }

    /// Returns the operation's final state after its instance has been deleted.
    fn after_deletion(&self) -> v1::Operation {
        let base = base_operation(self.operation, &self.project, self.order.as_ref());
        if base.kind == "delete" {
            return v1::Operation { state: OperationState::Done.into(), percent: 100, ..base };
        }
        let error = "the instance was deleted".to_owned();
        v1::Operation { state: OperationState::Superseded.into(), error, ..base }
    }
}

/// The state of a `WatchOperation` stream.
struct OperationWatcher {
    api: Api,
    tracker: OperationTracker,
    changes: watch::Receiver<Version>,
    last_sent: Option<v1::Operation>,
}

impl OperationWatcher {
    /// Waits for the next update. Also returns the watcher, unless the update is the last.
    async fn next(mut self) -> (Result<v1::Operation, Status>, Option<Self>) {
        loop {
            let report_version = self.report_version();
            match self.tracker.current(&self.api).await {
                Ok(current) if self.last_sent.as_ref() == Some(&current) => {}
                Ok(current) => {
                    let is_running = current.state() == OperationState::Running;
                    self.last_sent = Some(current.clone());
                    return (Ok(current), is_running.then_some(self));
                }
                Err(status) => return (Err(status), None),
            }
            // A report and a timeout both lead to a full recheck.
            drop(timeout(POLL_INTERVAL, self.wait_for_report(report_version)).await);
        }
    }

    /// Returns the version of the node's latest report on the instance.
    fn report_version(&self) -> Version {
        self.api.guests.version(&self.tracker.node, self.tracker.operation.instance)
    }

    /// Waits until the report's version changes.
    async fn wait_for_report(&mut self, report_version: Version) {
        while self.report_version() == report_version {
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
        let mut tracker = self.find_operation(&caller, &request.into_inner().id).await?;
        Ok(Response::new(tracker.current(self).await?))
    }

    async fn watch_operation(
        &self,
        request: Request<WatchOperationRequest>,
    ) -> Result<Response<Self::WatchOperationStream>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let changes = self.guests.changes();
        let tracker = self.find_operation(&caller, &request.into_inner().id).await?;
        let watcher = OperationWatcher { api: self.clone(), tracker, changes, last_sent: None };
        let next = |watcher: Option<OperationWatcher>| async move { Some(watcher?.next().await) };
        let updates = stream::unfold(Some(watcher), next);
        Ok(Response::new(updates.boxed()))
    }

    async fn cancel_operation(
        &self,
        request: Request<CancelOperationRequest>,
    ) -> Result<Response<v1::Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let mut tracker = self.find_operation(&caller, &request.into_inner().id).await?;
        let cannot_cancel =
            |reason: &str| Status::failed_precondition(format!("the operation is not cancelled: {reason}"));
        let (stored, observation) = self
            .refresh_operation(&mut tracker)
            .await?
            .ok_or_else(|| cannot_cancel("its instance is gone"))?;
        let Stored { project, id, version, record } = stored;
        let status = observation.instance_status(id, &record);
        let Some(order) = tracker.operation.requested_change(&record) else {
            return Err(cannot_cancel("the instance was changed again since"));
        };
        let outcome = tracker.operation.outcome(Some(&order), (&record, &status), unix_ms());
        if outcome != Outcome::Running {
            return Err(cannot_cancel("it has already finished"));
        }
        let author = caller.author();
        let (record, version) = match order.cancel_action(status.state).map_err(cannot_cancel)? {
            CancelAction::Delete => {
                self.editor.edit(&project, &author, &DeleteInstance { id, expected: version }).await?
            }
            CancelAction::CancelMove => {
                let change = MoveInstance {
                    id,
                    node: Some(&record.machine),
                    timeout_s: record.patience_s,
                    mode: v1::MoveMode::Unspecified,
                };
                self.editor.edit(&project, &author, &change).await?
            }
            CancelAction::KeepRunning => {
                self.editor.edit(&project, &author, &SetPower { id, action: PowerAction::Start }).await?
            }
        };
        self.operation_response(Stored { project, id, version, record }).await
    }
}

/// Builds an operation message without state or progress.
fn base_operation(operation: Operation, project: &str, order: Option<&RequestedChange>) -> v1::Operation {
    v1::Operation {
        id: operation.to_string(),
        project_id: project.to_owned(),
        instance_id: operation.instance.to_string(),
        kind: order.map(|order| order.change.clone()).unwrap_or_default(),
        started_unix_ms: order.map_or(0, |order| wire::to_i64(order.began_unix_ms)),
        deadline_unix_ms: order.map_or(0, |order| wire::to_i64(order.deadline_unix_ms)),
        ..v1::Operation::default()
    }
}

/// Builds an operation message, including its progress and instance.
fn operation_to_proto(
    operation: Operation,
    order: Option<&RequestedChange>,
    stored: Stored<InstanceRecord>,
    observation: &Observation,
) -> v1::Operation {
    let status = observation.instance_status(stored.id, &stored.record);
    let outcome = operation.outcome(order, (&stored.record, &status), unix_ms());
    let base = base_operation(operation, &stored.project, order);
    let (state, percent, phase, error) = match outcome {
        Outcome::Running => {
            (OperationState::Running, status.percent.into(), status.reason.clone(), String::new())
        }
        Outcome::Done => (OperationState::Done, 100, String::new(), String::new()),
        Outcome::Failed(reason) => (OperationState::Failed, 0, String::new(), reason),
        Outcome::Superseded => {
            let reason = format!("superseded by a newer change to the instance: {}", stored.record.change);
            (OperationState::Superseded, 0, String::new(), reason)
        }
    };
    let instance = Some(wire::instance(stored, status));
    v1::Operation { state: state.into(), percent, phase, error, instance, ..base }
}
