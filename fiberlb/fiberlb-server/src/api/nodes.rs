//! gRPC handlers for load balancer nodes.

use std::time::Duration;

use fiberlb_proto::v1::{
    AwaitVersionRequest, AwaitVersionResponse, CordonMachineRequest, CordonMachineResponse,
    ListMachinesRequest, ListMachinesResponse, Machine, RemoveMachineRequest, RemoveMachineResponse, Router,
    machines_server::Machines,
};
use metadata_store::{MetadataStore as _, StoreError, Version};
use photon_records::Progress;
use photon_runtime::{
    Action,
    advice::{invalid_field, not_found},
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    editor::EditError,
    metadata::{
        addresses::RouterRecord,
        keys,
        records::{NodeRecord, StatusMessage},
    },
    spec::quoted,
};

const WAIT_MS_MAX: u32 = 5_000;
/// The TTL that FlashDNS gives managed names.
const NAME_TTL_S: u32 = 10;

fn missing_node(name: &str) -> Status {
    not_found("node", format!("there is no node {}", quoted(name)))
}

fn node_to_proto((name, record): (String, NodeRecord)) -> Machine {
    let count = |failures: &[StatusMessage]| {
        let count = failures.iter().map(|failure| failure.ids.len()).sum::<usize>();
        u32::try_from(count).unwrap_or(u32::MAX)
    };
    let routers = record.routers.into_iter().map(|(address, RouterRecord { is_up, message })| Router {
        address: address.to_string(),
        is_up,
        message,
    });
    Machine {
        name,
        version: record.version.0,
        reported_unix_ms: wire::saturating_i64(record.reported_unix_ms),
        failed_listeners: count(&record.listeners),
        failed_members: count(&record.members),
        addresses: record.addresses.iter().map(ToString::to_string).collect(),
        routers: routers.collect(),
    }
}

#[tonic::async_trait]
impl Machines for Api {
    async fn list_machines(
        &self,
        request: Request<ListMachinesRequest>,
    ) -> Result<Response<ListMachinesResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let nodes = self.nodes.all().await.map_err(EditError::from)?;
        let nodes = nodes.into_iter().map(node_to_proto).collect();
        Ok(Response::new(ListMachinesResponse { machines: nodes }))
    }

    async fn await_version(
        &self,
        request: Request<AwaitVersionRequest>,
    ) -> Result<Response<AwaitVersionResponse>, Status> {
        Caller::admit(&request, Action::Read)?;
        let AwaitVersionRequest { version, wait_ms } = request.into_inner();
        let wait_ms = if wait_ms == 0 { WAIT_MS_MAX } else { wait_ms.min(WAIT_MS_MAX) };
        let timeout = Duration::from_millis(wait_ms.into());
        let progress = self.nodes.wait_for(Version(version), timeout).await.map_err(EditError::from)?;
        let Progress { waiting_for, machines: nodes } = progress;
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        Ok(Response::new(AwaitVersionResponse { waiting_for, machines: nodes }))
    }

    async fn cordon_machine(
        &self,
        request: Request<CordonMachineRequest>,
    ) -> Result<Response<CordonMachineResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let CordonMachineRequest { name, is_cancelled } = request.into_inner();
        if name.is_empty() {
            return Err(invalid_field("name", "expected a node's name"));
        }
        if !is_cancelled && !self.nodes.all().await.map_err(EditError::from)?.contains_key(&name) {
            return Err(missing_node(&name));
        }
        let version = self.editor.cordon_node(&name, !is_cancelled).await?;
        let had_names = !is_cancelled && self.wait_for_names_without(&name, version).await;
        Ok(Response::new(CordonMachineResponse { cached_s: if had_names { NAME_TTL_S } else { 0 } }))
    }

    async fn remove_machine(
        &self,
        request: Request<RemoveMachineRequest>,
    ) -> Result<Response<RemoveMachineResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let name = request.into_inner().name;
        self.editor.cordon_node(&name, false).await?;
        let key = keys::node(&name);
        let store = self.editor.store();
        let record = store.get(&key, Version::ABSENT).await.map_err(EditError::from)?;
        let version = record.ok_or_else(|| missing_node(&name))?.version;
        match store.compare_and_delete(&key, version).await {
            Err(StoreError::Conflict(_)) => Err(Status::failed_precondition(format!(
                "node {name} is still up: it has just reported its status"
            ))),
            result => {
                result.map_err(EditError::from)?;
                Ok(Response::new(RemoveMachineResponse {}))
            }
        }
    }
}
