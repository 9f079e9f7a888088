//! The operator API for listing, draining, removing and adding disks.

use std::time::Duration;

use lightningstor_extents::DiskId;
use lightningstor_proto::v1::{
    AddDiskRequest, AddDiskResponse, Disk, DiskState as State, DrainDiskRequest, DrainDiskResponse,
    ListDisksRequest, ListDisksResponse, ListRemovedDisksRequest, ListRemovedDisksResponse,
    RemoveDiskRequest, RemoveDiskResponse, RemovedDisk, disks_server::Disks,
};
use photon_runtime::Action;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{authorize_operator, store_status};
use crate::{
    background::health,
    checks::removal_risk,
    metadata::{
        keys,
        records::{DiskRecord, DiskState, FolderRecord},
    },
    storage::{
        blocks::Blocks,
        cluster::{KnownDisk, View, failed_disk_advice},
        placement::Shortage,
        survey::Survey,
    },
};

/// How long a request waits for an added disk's process to register it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(4);

/// Implements the `Disks` gRPC service.
#[derive(Debug)]
pub(crate) struct DisksApi(pub(crate) Blocks);

impl DisksApi {
    fn find_disk(&self, id: &str) -> Result<(DiskId, KnownDisk), Status> {
        let view = self.0.disks().cluster().view();
        let disk = keys::parse_disk(id).ok();
        let info = disk.and_then(|disk| Some((disk, view.disks.get(&disk)?.clone())));
        info.ok_or_else(|| {
            Status::not_found(format!("there is no disk {id:?}; `photon storage disk list` shows all"))
        })
    }

    async fn check_drain(&self, id: &str, disk: DiskId, reduces_redundancy: bool) -> Result<(), Status> {
        let Survey { view, model, .. } = Survey::take(&self.0).await;
        let Some(index) = view.index_of(disk) else { return Ok(()) };
        model.check_drain(index, reduces_redundancy).map_err(|shortage| match shortage {
            Shortage::Domains => Status::failed_precondition(format!(
                "too few other disks could take its data; add one first, or accept fewer copies with: \
                 photon storage disk drain {id} --reduce-redundancy"
            )),
            Shortage::Space => Status::failed_precondition(
                "its data does not fit into the free space of the other disks; add a disk, or delete objects",
            ),
            Shortage::Availability => Status::failed_precondition(
                "the disks that could take its data are off or in maintenance; bring them back first",
            ),
        })
    }
}

fn disk_to_proto(blocks: &Blocks, view: &View, disk: DiskId, info: &KnownDisk) -> Disk {
    let slots = || view.map.groups().iter().flatten().flatten().filter(|slot| slot.disk == disk);
    let count = |slots: usize| u32::try_from(slots).unwrap_or(u32::MAX);
    let state = match info.record.state {
        _ if info.record.failure.is_some() => State::Failed,
        DiskState::Used => State::Used,
        DiskState::Draining => State::Draining,
        DiskState::Away => State::Away,
        DiskState::Failed => State::Failed,
    };
    let failure =
        info.record.failure.as_ref().map(|reason| format!("{reason}; {}", failed_disk_advice(disk)));
    let usage = blocks.disks().usage(disk);
    Disk {
        used_bytes: usage.as_ref().map(|usage| usage.used_bytes),
        free_bytes: usage.map(|usage| usage.free_bytes),
        warnings: health::warnings(blocks.disks(), disk),
        id: disk.to_string(),
        address: info.record.address.clone(),
        zone: info.record.zone.clone(),
        bytes: info.record.bytes,
        state: state.into(),
        slots: count(slots().count()),
        filling_slots: count(slots().filter(|slot| slot.is_filling).count()),
        failure: failure.unwrap_or_default(),
        folder: view.folder(disk).to_owned(),
        is_standby: view.index_of(disk).is_some_and(|index| view.topology.members()[index].is_standby),
    }
}

#[tonic::async_trait]
impl Disks for DisksApi {
    async fn list_disks(
        &self,
        request: Request<ListDisksRequest>,
    ) -> Result<Response<ListDisksResponse>, Status> {
        authorize_operator(&request, Action::Read)?;
        let view = self.0.disks().cluster().view();
        let disks =
            view.disks.iter().map(|(disk, info)| disk_to_proto(&self.0, &view, *disk, info)).collect();
        Ok(Response::new(ListDisksResponse { disks }))
    }

    async fn drain_disk(
        &self,
        request: Request<DrainDiskRequest>,
    ) -> Result<Response<DrainDiskResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let DrainDiskRequest { id, is_cancelled, is_gone, reduces_redundancy } = request.into_inner();
        let (disk, known) = self.find_disk(&id)?;
        let state = match (is_cancelled, is_gone) {
            (false, false) => DiskState::Draining,
            (true, false) => DiskState::Used,
            (false, true) => DiskState::Away,
            (true, true) => {
                return Err(Status::invalid_argument("is_cancelled and is_gone: at most one is accepted"));
            }
        };
        // The drain of a node repeats that of its disks, and must keep what the operator has accepted.
        let is_repeated = state == DiskState::Draining && known.record.state == DiskState::Draining;
        let reduces_redundancy = reduces_redundancy || (is_repeated && known.record.reduces_redundancy);
        if state == DiskState::Draining {
            self.check_drain(&id, disk, reduces_redundancy).await?;
        }
        // An offline or failed disk keeps its state until it recovers.
        let change = |record: DiskRecord| match record.state {
            DiskState::Away | DiskState::Failed if !is_gone => Some(record),
            _ => Some(DiskRecord { state, reduces_redundancy, ..record }),
        };
        let result = self.0.disks().cluster().change_disk(disk, change).await;
        result.map_err(|error| store_status(&error))?;
        let is_changed = |info: &KnownDisk| change(info.record.clone()).as_ref() == Some(&info.record);
        self.0.disks().cluster().await_view(|view| view.disks.get(&disk).is_none_or(is_changed)).await;
        Ok(Response::new(DrainDiskResponse {}))
    }

    async fn remove_disk(
        &self,
        request: Request<RemoveDiskRequest>,
    ) -> Result<Response<RemoveDiskResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let RemoveDiskRequest { id, accepts_data_loss } = request.into_inner();
        let (disk, info) = self.find_disk(&id)?;
        let view = self.0.disks().cluster().view();
        let mut slots = view.map.groups().iter().flatten().flatten();
        // A disk that is backfilling a slot may still read from this one.
        let is_needed = slots.any(|slot| slot.disk == disk || slot.former == Some(disk));
        // A disk without slots keeps each shard until its replacement is verified.
        let has_data = self.0.disks().usage(disk).is_none_or(|usage| usage.used_bytes > 0);
        let is_needed = is_needed || has_data;
        let rejection = match info.record.state {
            DiskState::Draining | DiskState::Failed if !is_needed => None,
            DiskState::Away if accepts_data_loss => None,
            DiskState::Away => Box::pin(removal_risk(&self.0, disk)).await.map(|risk| {
                format!(
                    "{risk}; bring back the missing disks, or give up their data: photon storage disk remove {id} --accept-data-loss"
                )
            }),
            _ if self.0.disks().is_unresponsive(disk) => Some(format!(
                "disk {id} does not respond, but is not given up yet; start its node, or, if that is lost, first run: photon node remove NAME"
            )),
            DiskState::Failed => Some(format!(
                "disk {id} is not fully drained yet; wait, add a disk if there are too few, or, if its data is lost, detach it and restart its process"
            )),
            _ => Some(format!("disk {id} is in use; drain it first: photon storage disk drain {id}")),
        };
        if let Some(rejection) = rejection {
            return Err(Status::failed_precondition(rejection));
        }
        let cluster = self.0.disks().cluster();
        if !cluster.remove_disk(disk, &info.record).await.map_err(|error| store_status(&error))? {
            return Err(Status::aborted(format!(
                "disk {id} has just changed; see: photon storage disk list"
            )));
        }
        cluster.await_view(|view| !view.disks.contains_key(&disk)).await;
        Ok(Response::new(RemoveDiskResponse {}))
    }

    async fn list_removed_disks(
        &self,
        request: Request<ListRemovedDisksRequest>,
    ) -> Result<Response<ListRemovedDisksResponse>, Status> {
        authorize_operator(&request, Action::Read)?;
        let view = self.0.disks().cluster().view();
        let removed = view.folders.iter().filter(|(disk, _)| view.is_removed(**disk));
        let to_proto = |(disk, record): (&DiskId, &FolderRecord)| RemovedDisk {
            id: disk.to_string(),
            address: record.address.clone(),
            folder: record.folder.clone(),
        };
        Ok(Response::new(ListRemovedDisksResponse { disks: removed.map(to_proto).collect() }))
    }

    async fn add_disk(&self, request: Request<AddDiskRequest>) -> Result<Response<AddDiskResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let AddDiskRequest { id } = request.into_inner();
        if self.find_disk(&id).is_ok() {
            return Ok(Response::new(AddDiskResponse { has_joined: true }));
        }
        let not_found = || {
            Status::not_found(format!(
                "there is no removed disk {id:?}; `photon storage disk list --removed` shows all"
            ))
        };
        let disk = keys::parse_disk(&id).map_err(|_invalid| not_found())?;
        let cluster = self.0.disks().cluster();
        let key = keys::folder(disk);
        let (record, version) =
            cluster.get::<FolderRecord>(&key).await.map_err(|error| store_status(&error))?;
        record.filter(|record| record.is_removed).ok_or_else(not_found)?;
        // After a conflict, another request has done the same.
        cluster.delete(&key, version).await.map_err(|error| store_status(&error))?;
        let mut views = cluster.views();
        let has_joined =
            timeout(JOIN_TIMEOUT, views.wait_for(|view| view.disks.contains_key(&disk))).await.is_ok();
        Ok(Response::new(AddDiskResponse { has_joined }))
    }
}
