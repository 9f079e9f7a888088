//! The peer API for volume replicas on this node.

use futures::stream::{self, BoxStream};
use lightningstor_sigv4::hex;
use photon_runtime::advice::invalid_field;
use plasmavmc_proto::v1::{
    ChangeReplicaSnapshotsRequest, ChangeReplicaSnapshotsResponse, CloseCopyRequest, CloseCopyResponse,
    ConfirmReplicaRequest, ConfirmReplicaResponse, InspectReplicaRequest, InspectReplicaResponse,
    OpenCopyRequest, OpenCopyResponse, OpenReplicaRequest, OpenReplicaResponse, ReceiveGuestRequest,
    ReceiveGuestResponse, ReceiveVolumeRequest, ReceiveVolumeResponse, copies_server, replicas_server,
};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::SNAPSHOTS_MAX,
    hypervisor::SYNC_IDS_MAX,
    reconciler::Reconciler,
    replicas::{SnapshotChange, Writer},
};

const KEY_BYTES: usize = 32;

impl Api {
    fn local_reconciler(&self) -> Result<&Reconciler, Status> {
        self.reconciler.as_ref().ok_or_else(|| {
            Status::failed_precondition("this process serves only the API and stores no volumes")
        })
    }

    async fn export_replica(
        &self,
        request: OpenCopyRequest,
        sync_ids: Option<Vec<Uuid>>,
    ) -> Result<OpenReplicaResponse, Status> {
        if request.key.len() != KEY_BYTES {
            return Err(invalid_field("key", format!("must be {KEY_BYTES} bytes long")));
        }
        let writer = Writer {
            volume: parse_id("volume_id", &request.volume_id)?,
            instance: parse_id("instance_id", &request.instance_id)?,
            epoch: request.epoch,
            node: request.machine,
            key: hex(&request.key),
            is_new: request.is_new,
            keeps_snapshots: request.keeps_snapshots,
            sync_ids,
        };
        let copies = self.local_reconciler()?.copies();
        let (port, sync_id) = copies.open(&writer).await?;
        let address = copies.address.map(|address| address.to_string()).unwrap_or_default();
        Ok(OpenReplicaResponse {
            copy: Some(OpenCopyResponse { address, port: port.into() }),
            sync_id: sync_id.map(String::from).unwrap_or_default(),
        })
    }
}

#[tonic::async_trait]
impl copies_server::Copies for Api {
    type ReceiveGuestStream = BoxStream<'static, Result<ReceiveGuestResponse, Status>>;

    async fn receive_volume(
        &self,
        request: Request<Streaming<ReceiveVolumeRequest>>,
    ) -> Result<Response<ReceiveVolumeResponse>, Status> {
        Caller::admit_peer(&request)?;
        let mut messages = request.into_inner();
        let first = messages.message().await?.unwrap_or_default();
        let copies = self.local_reconciler()?.copies();
        let volume = parse_id("volume_id", &first.volume_id)?;
        copies.receive(volume, &first.machine, messages).await?;
        Ok(Response::new(ReceiveVolumeResponse {}))
    }

    async fn receive_guest(
        &self,
        request: Request<Streaming<ReceiveGuestRequest>>,
    ) -> Result<Response<Self::ReceiveGuestStream>, Status> {
        Caller::admit_peer(&request)?;
        let mut messages = request.into_inner();
        let first = messages.message().await?.unwrap_or_default();
        let reconciler = self.local_reconciler()?;
        let instance = parse_id("instance_id", &first.instance_id)?;
        let load = reconciler.receive_guest(instance, first, messages).await?;
        let response = async { load.await.map(|()| ReceiveGuestResponse {}) };
        Ok(Response::new(Box::pin(stream::once(response))))
    }

    async fn open_copy(
        &self,
        request: Request<OpenCopyRequest>,
    ) -> Result<Response<OpenCopyResponse>, Status> {
        Caller::admit_peer(&request)?;
        let response = self.export_replica(request.into_inner(), None).await?;
        Ok(Response::new(response.copy.unwrap_or_default()))
    }

    async fn close_copy(
        &self,
        request: Request<CloseCopyRequest>,
    ) -> Result<Response<CloseCopyResponse>, Status> {
        Caller::admit_peer(&request)?;
        let volume = parse_id("volume_id", &request.get_ref().volume_id)?;
        self.local_reconciler()?.copies().close(volume).await?;
        Ok(Response::new(CloseCopyResponse {}))
    }
}

#[tonic::async_trait]
impl replicas_server::Replicas for Api {
    async fn open_replica(
        &self,
        request: Request<OpenReplicaRequest>,
    ) -> Result<Response<OpenReplicaResponse>, Status> {
        Caller::admit_peer(&request)?;
        let OpenReplicaRequest { copy, sync_ids } = request.into_inner();
        if sync_ids.len() > SYNC_IDS_MAX {
            return Err(invalid_field("sync_ids", format!("at most {SYNC_IDS_MAX} are allowed")));
        }
        let sync_ids = sync_ids.iter().map(|id| parse_id("sync_ids", id)).collect::<Result<_, _>>()?;
        self.export_replica(copy.unwrap_or_default(), Some(sync_ids)).await.map(Response::new)
    }

    async fn confirm_replica(
        &self,
        request: Request<ConfirmReplicaRequest>,
    ) -> Result<Response<ConfirmReplicaResponse>, Status> {
        Caller::admit_peer(&request)?;
        let request = request.into_inner();
        let volume = parse_id("volume_id", &request.volume_id)?;
        let sync_id = parse_id("sync_id", &request.sync_id)?;
        let copies = self.local_reconciler()?.copies();
        copies.confirm(volume, &request.machine, &request.ports, sync_id).await?;
        Ok(Response::new(ConfirmReplicaResponse {}))
    }

    async fn inspect_replica(
        &self,
        request: Request<InspectReplicaRequest>,
    ) -> Result<Response<InspectReplicaResponse>, Status> {
        Caller::admit_peer(&request)?;
        let volume = parse_id("volume_id", &request.get_ref().volume_id)?;
        let contents = self.local_reconciler()?.copies().inspect(volume).await?;
        Ok(Response::new(InspectReplicaResponse {
            snapshot_ids: contents.snapshots.into_iter().map(String::from).collect(),
            sync_id: contents.sync_id.map(String::from).unwrap_or_default(),
        }))
    }

    async fn change_replica_snapshots(
        &self,
        request: Request<ChangeReplicaSnapshotsRequest>,
    ) -> Result<Response<ChangeReplicaSnapshotsResponse>, Status> {
        Caller::admit_peer(&request)?;
        let request = request.into_inner();
        if request.ids.len() > SNAPSHOTS_MAX {
            return Err(invalid_field("ids", format!("at most {SNAPSHOTS_MAX} are allowed")));
        }
        let change = SnapshotChange {
            volume: parse_id("volume_id", &request.volume_id)?,
            instance: parse_id("instance_id", &request.instance_id)?,
            epoch: request.epoch,
            action: request.action(),
            snapshots: request.ids.iter().map(|id| parse_id("ids", id)).collect::<Result<_, _>>()?,
            node: request.machine,
        };
        Box::pin(self.local_reconciler()?.copies().change_snapshots(&change)).await?;
        Ok(Response::new(ChangeReplicaSnapshotsResponse {}))
    }
}

pub(super) fn parse_id(field: &str, text: &str) -> Result<Uuid, Status> {
    text.parse().map_err(|_no_id| invalid_field(field, format!("{text:?} is not a valid ID")))
}
