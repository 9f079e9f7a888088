//! API handlers for compute nodes and their orphaned volumes.

use photon_records::read;
use photon_runtime::{Action, advice::invalid_field};
use plasmavmc_proto::v1::{
    AdoptSnapshotRequest, AdoptVolumeRequest, CordonMachineRequest, CordonMachineResponse,
    DiscardVolumeRequest, DiscardVolumeResponse, DrainMachineRequest, DrainMachineResponse,
    ListMachinesRequest, ListMachinesResponse, ListOrphanVolumesRequest, ListOrphanVolumesResponse, Machine,
    OrphanVolume, RemoveMachineRequest, RemoveMachineResponse, StoragePool, Volume,
    machines_server::Machines,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, peers::PeerCredentials, wire};
use crate::{
    deletions,
    editor::{AdoptVolume, CordonNode, DiscardVolume, DrainNode, EditError, RemoveNode},
    hosts::Host,
    metadata::{
        keys::{self, Kind},
        records::OrphansRecord,
    },
    spec::pool_name,
};

/// Nodes belong to no project.
const NO_PROJECT: &str = "";

#[tonic::async_trait]
impl Machines for Api {
    async fn list_machines(
        &self,
        request: Request<ListMachinesRequest>,
    ) -> Result<Response<ListMachinesResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let standby = self.editor.hosts().standby(None);
        let to_proto = |(name, host): (&String, &Host)| Machine {
            standby: Some(wire::resources(standby.get(name).copied().unwrap_or_default())),
            pools: self.storage_pools(name, host),
            ..wire::node(name, host, observation.reported_unix_ms(name))
        };
        Ok(Response::new(ListMachinesResponse { machines: observation.hosts.iter().map(to_proto).collect() }))
    }

    async fn cordon_machine(
        &self,
        request: Request<CordonMachineRequest>,
    ) -> Result<Response<CordonMachineResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let CordonMachineRequest { machine: node, is_cancelled } = request.into_inner();
        let change = CordonNode { node, is_cancelled };
        self.editor.edit(NO_PROJECT, &caller.author(), &change).await?;
        Ok(Response::new(CordonMachineResponse {}))
    }

    async fn drain_machine(
        &self,
        request: Request<DrainMachineRequest>,
    ) -> Result<Response<DrainMachineResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let change = DrainNode { node: request.into_inner().machine };
        self.editor.edit(NO_PROJECT, &caller.author(), &change).await?;
        Ok(Response::new(DrainMachineResponse {}))
    }

    async fn remove_machine(
        &self,
        request: Request<RemoveMachineRequest>,
    ) -> Result<Response<RemoveMachineResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let RemoveMachineRequest { machine: node } = request.into_inner();
        let author = caller.author();
        // Complete the node's pending deletions. Any other instance remains and blocks the removal.
        let deleted_count = deletions::finish((&self.editor, &self.networks), &author, (&node, 0)).await?;
        let change = RemoveNode { node };
        loop {
            match self.editor.edit(NO_PROJECT, &author, &change).await {
                // Deleting the node's instance reports may take several commits.
                Ok((false, _)) => {}
                Ok((true, _)) => break,
                // A recovery or a restore drops a lost node's own record, and leaves its instances.
                Err(EditError::NodeNotFound { .. }) if deleted_count > 0 => break,
                Err(error) => return Err(error.into()),
            }
        }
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
        let AdoptVolumeRequest { id, machine: node, project, name } = request.into_inner();
        let id = volume_id(&id)?;
        let project = match self.editor.owning_project(id).await.map_err(EditError::from)? {
            Some(owner) => owner,
            None => self.projects.resolve(&caller, &project).await?,
        };
        let change = AdoptVolume { id, node: &node, name: &name };
        self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::volume(self.editor.get(Kind::Volume, &project, id).await?)))
    }

    async fn adopt_snapshot(
        &self,
        request: Request<AdoptSnapshotRequest>,
    ) -> Result<Response<Volume>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let adoption = self.adopt_orphan_snapshot(caller.author(), credentials, request.into_inner());
        Box::pin(adoption).await.map(Response::new)
    }

    async fn discard_volume(
        &self,
        request: Request<DiscardVolumeRequest>,
    ) -> Result<Response<DiscardVolumeResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let DiscardVolumeRequest { id, machine: node } = request.into_inner();
        let change = DiscardVolume { id: volume_id(&id)?, node: &node };
        self.editor.edit(NO_PROJECT, &caller.author(), &change).await?;
        Ok(Response::new(DiscardVolumeResponse {}))
    }
}

impl Api {
    /// Returns a node's named pools, including removed ones that still have volumes, and the default
    /// pool if it has a problem.
    fn storage_pools(&self, node: &str, host: &Host) -> Vec<StoragePool> {
        let mut reserved = self.editor.hosts().reserved_by_pool(node);
        let mut pools = Vec::new();
        if let Some(problem) = host.record.default_pool.as_ref().and_then(|pool| pool.problem.clone()) {
            pools.push(StoragePool { name: pool_name("").to_owned(), problem, ..StoragePool::default() });
        }
        for (name, pool) in &host.record.pools {
            pools.push(StoragePool {
                name: name.clone(),
                path: pool.path.clone(),
                capacity_gib: pool.capacity_gib,
                reserved_gib: reserved.remove(name).unwrap_or(0),
                free_gib: pool.free_gib,
                problem: pool.problem.clone().unwrap_or_default(),
            });
        }
        for (name, reserved_gib) in reserved {
            let problem = "is not configured".to_owned();
            pools.push(StoragePool { name, reserved_gib, problem, ..StoragePool::default() });
        }
        pools
    }

    async fn orphans(&self) -> Result<Vec<OrphanVolume>, EditError> {
        let mut orphans = Vec::new();
        for node in self.editor.hosts().all().await?.keys() {
            let (_, report) =
                read::<OrphansRecord>(self.editor.store(), &keys::orphans(node)).await?.unwrap_or_default();
            for (id, size_bytes) in report.volumes {
                let record = match self.editor.owning_project(id).await? {
                    Some(project) => Some(wire::volume(self.editor.get(Kind::Volume, &project, id).await?)),
                    None => None,
                };
                let mut snapshots = Vec::new();
                for snapshot in report.snapshots.get(&id).into_iter().flatten() {
                    match self.editor.find(Kind::Snapshot, *snapshot).await {
                        Err(EditError::Missing { .. }) => {}
                        stored => snapshots.push(wire::snapshot(stored?)),
                    }
                }
                let machine = node.clone();
                orphans.push(OrphanVolume { id: id.to_string(), machine, size_bytes, record, snapshots });
            }
        }
        Ok(orphans)
    }
}

fn volume_id(text: &str) -> Result<Uuid, Status> {
    text.parse().map_err(|_malformed| invalid_field("id", "expected a volume ID; see: photon vm orphan list"))
}
