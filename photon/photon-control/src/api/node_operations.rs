//! The `NodeOperations` service.

use std::future::ready;

use anyhow::anyhow;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use photon_client::{
    operations::nodes::{self, Operation},
    reporter::Reporter,
};
use photon_cluster::Absences;
use photon_join_proto::cloud::{self, OperationUpdate, node_operations_server::NodeOperations};
use photon_runtime::{Action, errors::chain};
use tonic::{Code, Request, Response, Status};

use super::{Api, Reply, edit_error_status};

type Updates = BoxStream<'static, Result<OperationUpdate, Status>>;

#[tonic::async_trait]
impl NodeOperations for Api {
    type DrainNodeStream = Updates;
    type PromoteNodeStream = Updates;
    type RemoveNodeStream = Updates;
    type SetMaintenanceStream = Updates;

    async fn list_absent_nodes(
        &self,
        request: Request<cloud::Empty>,
    ) -> Reply<cloud::ListAbsentNodesResponse> {
        self.authorize_operator(request, Action::Read)?;
        let absences = Absences::read(self.control()?.store.as_ref()).await;
        let absences = absences.map_err(|error| Status::unavailable(chain(&error).to_string()))?;
        let records = self.records()?.nodes().await.map_err(|error| edit_error_status(&error))?;
        Ok(Response::new(cloud::ListAbsentNodesResponse {
            numbers: nodes::absent_numbers(&records, &absences),
        }))
    }

    async fn drain_node(&self, request: Request<cloud::SwitchNodeRequest>) -> Reply<Updates> {
        let cloud::SwitchNodeRequest { node, cancel } = self.authorize_operator(request, Action::Admin)?;
        self.stream_node_operation(node, Operation::Drain { cancel }).await
    }

    async fn set_maintenance(&self, request: Request<cloud::SwitchNodeRequest>) -> Reply<Updates> {
        let cloud::SwitchNodeRequest { node, cancel } = self.authorize_operator(request, Action::Admin)?;
        self.stream_node_operation(node, Operation::Maintenance { cancel }).await
    }

    async fn promote_node(&self, request: Request<cloud::NodeRequest>) -> Reply<Updates> {
        let node = self.authorize_operator(request, Action::Admin)?.node;
        self.stream_node_operation(node, Operation::Promote).await
    }

    async fn remove_node(&self, request: Request<cloud::NodeRequest>) -> Reply<Updates> {
        let node = self.authorize_operator(request, Action::Admin)?.node;
        self.stream_node_operation(node, Operation::Remove).await
    }
}

impl Api {
    async fn stream_node_operation(&self, node: String, operation: Operation) -> Reply<Updates> {
        // An interrupted drain must not keep moving data, or it would undo the cancellation that follows.
        let stops_with_caller = matches!(operation, Operation::Drain { .. } | Operation::Maintenance { .. });
        let (reporter, mut updates) = Reporter::stream();
        let running = self.start_operation(reporter, async move |access| {
            tokio::select! {
                result = nodes::run(&access, &node, operation) => result,
                () = access.reporter.disconnected(), if stops_with_caller => {
                    Err(anyhow!("the operation on node {node} was interrupted"))
                }
            }
        })?;
        // A refusal before the first step becomes the status of the call, as in a unary call.
        let Some(first) = updates.recv().await else {
            running.finish(Code::Internal).await?;
            return Ok(Response::new(stream::empty().boxed()));
        };
        let steps = stream::iter([first]).chain(stream::poll_fn(move |context| updates.poll_recv(context)));
        let failure = stream::once(running.finish(Code::Internal)).filter_map(|result| ready(result.err()));
        Ok(Response::new(steps.map(Ok).chain(failure.map(Err)).boxed()))
    }
}
