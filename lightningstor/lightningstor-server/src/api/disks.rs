//! The disks, as operators see them.

use lightningstor_extents::DiskId;
use lightningstor_proto::v1::{
    Disk, DiskState as State, DrainDiskRequest, DrainDiskResponse, ListDisksRequest, ListDisksResponse,
    RemoveDiskRequest, RemoveDiskResponse, disks_server::Disks,
};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{allow, store_failed};
use crate::{
    blocks::Blocks,
    cluster::{KnownDisk, View, what_to_do},
    health,
    metadata::{
        keys,
        records::{DiskRecord, DiskState},
    },
};

/// Answers operators about disks.
#[derive(Debug)]
pub(crate) struct DisksApi(pub(crate) Blocks);

impl DisksApi {
    /// The disk of this id, if there is one.
    fn known(&self, id: &str) -> Result<(DiskId, KnownDisk), Status> {
        let view = self.0.disks().cluster().view();
        let disk = keys::parse_disk(id).ok();
        let known = disk.and_then(|disk| Some((disk, view.disks.get(&disk)?.clone())));
        known.ok_or_else(|| {
            Status::not_found(format!("there is no disk {id:?}; `photon storage disk list` shows all"))
        })
    }
}

fn shown(blocks: &Blocks, view: &View, disk: DiskId, known: &KnownDisk) -> Disk {
    let slots = || view.map.groups().iter().flatten().flatten().filter(|slot| slot.disk == disk);
    let count = |slots: usize| u32::try_from(slots).unwrap_or(u32::MAX);
    let state = match known.record.state {
        _ if known.record.failure.is_some() => State::Failed,
        DiskState::Used => State::Used,
        DiskState::Draining => State::Draining,
        DiskState::Away => State::Away,
        DiskState::Failed => State::Failed,
    };
    let failure = known.record.failure.as_ref().map(|why| format!("{why}; {}", what_to_do(disk)));
    let usage = blocks.disks().usage(disk);
    Disk {
        used_bytes: usage.as_ref().map(|usage| usage.used_bytes),
        free_bytes: usage.map(|usage| usage.free_bytes),
        warnings: health::warnings(blocks.disks(), disk),
        id: disk.to_string(),
        address: known.record.address.clone(),
        zone: known.record.zone.clone(),
        bytes: known.record.bytes,
        state: state.into(),
        slots: count(slots().count()),
        filling_slots: count(slots().filter(|slot| slot.is_filling).count()),
        failure: failure.unwrap_or_default(),
    }
}

#[tonic::async_trait]
impl Disks for DisksApi {
    async fn list_disks(
        &self,
        request: Request<ListDisksRequest>,
    ) -> Result<Response<ListDisksResponse>, Status> {
        allow(&request, Action::Read)?;
        let view = self.0.disks().cluster().view();
        let disks = view.disks.iter().map(|(disk, known)| shown(&self.0, &view, *disk, known)).collect();
        Ok(Response::new(ListDisksResponse { disks }))
    }

    async fn drain_disk(
        &self,
        request: Request<DrainDiskRequest>,
    ) -> Result<Response<DrainDiskResponse>, Status> {
        allow(&request, Action::Admin)?;
        let DrainDiskRequest { id, is_cancelled, is_gone, reduces_redundancy } = request.into_inner();
        let (disk, _) = self.known(&id)?;
        let state = match (is_cancelled, is_gone) {
            (false, false) => DiskState::Draining,
            (true, false) => DiskState::Used,
            (false, true) => DiskState::Away,
            (true, true) => {
                return Err(Status::invalid_argument("is_cancelled and is_gone: at most one is accepted"));
            }
        };
        if state == DiskState::Draining
            && !self.0.disks().cluster().view().can_empty(disk, reduces_redundancy)
        {
            return Err(Status::failed_precondition(
                "too few other disks could take its data; add one first, or accept fewer copies with --reduce-redundancy",
            ));
        }
        // One that is away, or has failed, is used again when it is back.
        let change = |record: DiskRecord| match record.state {
            DiskState::Away | DiskState::Failed if !is_gone => Some(record),
            _ => Some(DiskRecord { state, reduces_redundancy, ..record }),
        };
        let changed = self.0.disks().cluster().change_disk(disk, change).await;
        changed.map_err(|error| store_failed(&error))?;
        Ok(Response::new(DrainDiskResponse {}))
    }

    async fn remove_disk(
        &self,
        request: Request<RemoveDiskRequest>,
    ) -> Result<Response<RemoveDiskResponse>, Status> {
        allow(&request, Action::Admin)?;
        let RemoveDiskRequest { id } = request.into_inner();
        let (disk, known) = self.known(&id)?;
        let view = self.0.disks().cluster().view();
        let mut slots = view.map.groups().iter().flatten().flatten();
        // Who fills a slot may still read what this disk has.
        let is_needed = slots.any(|slot| slot.disk == disk || slot.former == Some(disk));
        // Without a successor, it has no slot long before the others have everything.
        let has_data = self.0.disks().usage(disk).is_none_or(|usage| usage.used_bytes > 0);
        let is_needed = is_needed || known.record.reduces_redundancy && has_data;
        let refusal = match known.record.state {
            DiskState::Draining | DiskState::Failed if !is_needed => None,
            DiskState::Away => None,
            DiskState::Failed => Some(format!(
                "disk {id} is not fully drained yet; wait, add a disk if there are too few, or, if its data is lost, detach it and restart its process"
            )),
            _ => Some(format!("disk {id} is in use; drain it first: photon storage disk drain {id}")),
        };
        if let Some(refusal) = refusal {
            return Err(Status::failed_precondition(refusal));
        }
        let changed = self.0.disks().cluster().change_disk(disk, |_record| None).await;
        changed.map_err(|error| store_failed(&error))?;
        Ok(Response::new(RemoveDiskResponse {}))
    }
}
