//! The machines that instances are at.

use photon_records::read;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    AdoptVolumeRequest, CordonMachineRequest, CordonMachineResponse, DiscardVolumeRequest,
    DiscardVolumeResponse, ListMachinesRequest, ListMachinesResponse, ListOrphanVolumesRequest,
    ListOrphanVolumesResponse, OrphanVolume, RemoveMachineRequest, RemoveMachineResponse, Volume,
    machines_server::Machines,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, wire};
use crate::{
    deletions,
    editor::{AdoptVolume, CordonMachine, DiscardVolume, EditError, RemoveMachine},
    hosts::Host,
    metadata::{
        keys::{self, Kind},
        records::OrphansRecord,
    },
};

/// Machines belong to no project.
const NO_PROJECT: &str = "";

#[tonic::async_trait]
impl Machines for Api {
    async fn list_machines(
        &self,
        request: Request<ListMachinesRequest>,
    ) -> Result<Response<ListMachinesResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let sight = self.guests.sight().await.map_err(EditError::from)?;
        let machine =
            |(name, host): (&String, &Host)| wire::machine(name, host, sight.reported_unix_ms(name));
        Ok(Response::new(ListMachinesResponse { machines: sight.hosts.iter().map(machine).collect() }))
    }

    async fn cordon_machine(
        &self,
        request: Request<CordonMachineRequest>,
    ) -> Result<Response<CordonMachineResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let CordonMachineRequest { machine, is_cancelled } = request.into_inner();
        let change = CordonMachine { machine, is_cancelled };
        self.editor.edit(NO_PROJECT, &caller.author(), &change).await?;
        Ok(Response::new(CordonMachineResponse {}))
    }

    async fn remove_machine(
        &self,
        request: Request<RemoveMachineRequest>,
    ) -> Result<Response<RemoveMachineResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let RemoveMachineRequest { machine } = request.into_inner();
        let author = caller.author();
        // What it was to delete goes with it. What is wanted of its instances stays, and so does the machine.
        deletions::finish((&self.editor, &self.networks), &author, (&machine, u64::MAX)).await?;
        let change = RemoveMachine { machine };
        // What it has said of its instances may be more than fits into one change.
        while !self.editor.edit(NO_PROJECT, &author, &change).await?.0 {}
        Ok(Response::new(RemoveMachineResponse {}))
    }

    async fn list_orphan_volumes(
        &self,
        request: Request<ListOrphanVolumesRequest>,
    ) -> Result<Response<ListOrphanVolumesResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        Ok(Response::new(ListOrphanVolumesResponse { orphans: self.orphans().await? }))
    }

    async fn adopt_volume(&self, request: Request<AdoptVolumeRequest>) -> Result<Response<Volume>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let AdoptVolumeRequest { id, machine, project, name } = request.into_inner();
        let id = volume_id(&id)?;
        let project = match self.editor.home(id).await.map_err(EditError::from)? {
            Some(home) => home,
            None => self.projects.resolve(&caller, &project).await?,
        };
        self.editor
            .edit(&project, &caller.author(), &AdoptVolume { id, machine: &machine, name: &name })
            .await?;
        Ok(Response::new(wire::volume(self.editor.get(Kind::Volume, &project, id).await?)))
    }

    async fn discard_volume(
        &self,
        request: Request<DiscardVolumeRequest>,
    ) -> Result<Response<DiscardVolumeResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let DiscardVolumeRequest { id, machine } = request.into_inner();
        self.editor
            .edit(NO_PROJECT, &caller.author(), &DiscardVolume { id: volume_id(&id)?, machine: &machine })
            .await?;
        Ok(Response::new(DiscardVolumeResponse {}))
    }
}

impl Api {
    async fn orphans(&self) -> Result<Vec<OrphanVolume>, EditError> {
        let mut orphans = Vec::new();
        for machine in self.editor.hosts().all().await?.keys() {
            let (_, found) = read::<OrphansRecord>(self.editor.store(), &keys::orphans(machine))
                .await?
                .unwrap_or_default();
            for (id, size_bytes) in found.volumes {
                let record = match self.editor.home(id).await? {
                    Some(project) => Some(wire::volume(self.editor.get(Kind::Volume, &project, id).await?)),
                    None => None,
                };
                orphans.push(OrphanVolume {
                    id: id.to_string(),
                    machine: machine.clone(),
                    size_bytes,
                    record,
                });
            }
        }
        Ok(orphans)
    }
}

fn volume_id(text: &str) -> Result<Uuid, Status> {
    text.parse().map_err(|_malformed| {
        Status::invalid_argument("id: accepted is the id of a volume; see: photon vm orphan list")
    })
}
