//! The machines that balance load.

use std::time::Duration;

use fiberlb_proto::v1::{
    AwaitVersionRequest, AwaitVersionResponse, ListMachinesRequest, ListMachinesResponse, Machine,
    RemoveMachineRequest, RemoveMachineResponse, Router, machines_server::Machines,
};
use metadata_store::{MetadataStore as _, StoreError, Version};
use photon_records::Progress;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    editor::EditError,
    metadata::{
        addresses::RouterRecord,
        keys,
        records::{MachineRecord, Remark},
    },
    spec::quoted,
};

const WAIT_MS_MAX: u32 = 5_000;

fn machine((name, record): (String, MachineRecord)) -> Machine {
    let count = |remarks: &[Remark]| {
        let count = remarks.iter().map(|remark| remark.ids.len()).sum::<usize>();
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
        reported_unix_ms: wire::signed(record.reported_unix_ms),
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
        let machines = self.machines.all().await.map_err(EditError::from)?;
        let machines = machines.into_iter().map(machine).collect();
        Ok(Response::new(ListMachinesResponse { machines }))
    }

    async fn await_version(
        &self,
        request: Request<AwaitVersionRequest>,
    ) -> Result<Response<AwaitVersionResponse>, Status> {
        Caller::admit(&request, Action::Read)?;
        let AwaitVersionRequest { version, wait_ms } = request.into_inner();
        let wait_ms = if wait_ms == 0 { WAIT_MS_MAX } else { wait_ms.min(WAIT_MS_MAX) };
        let limit = Duration::from_millis(wait_ms.into());
        let progress = self.machines.wait_for(Version(version), limit).await.map_err(EditError::from)?;
        let Progress { waiting_for, machines } = progress;
        let machines = u32::try_from(machines).unwrap_or(u32::MAX);
        Ok(Response::new(AwaitVersionResponse { waiting_for, machines }))
    }

    async fn remove_machine(
        &self,
        request: Request<RemoveMachineRequest>,
    ) -> Result<Response<RemoveMachineResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let name = request.into_inner().name;
        let key = keys::machine(&name);
        let store = self.editor.store();
        let found = store.get(&key, Version::ABSENT).await.map_err(EditError::from)?;
        let missing = || Status::not_found(format!("there is no node {}", quoted(&name)));
        let version = found.ok_or_else(missing)?.version;
        match store.compare_and_delete(&key, version).await {
            Err(StoreError::Conflict(_)) => Err(Status::failed_precondition(format!(
                "node {name} is still up: it has just reported its status"
            ))),
            removed => {
                removed.map_err(EditError::from)?;
                Ok(Response::new(RemoveMachineResponse {}))
            }
        }
    }
}
