//! API handlers for snapshots: point-in-time captures of all disks of an instance.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    CreateSnapshotRequest, DeleteSnapshotRequest, DeleteSnapshotResponse, GetSnapshotRequest,
    ListSnapshotsRequest, ListSnapshotsResponse, Snapshot, snapshots_server::Snapshots,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    editor::{CreateSnapshot, DeleteSnapshot, Stored},
    metadata::{keys::Kind, records::SnapshotRecord},
};

#[tonic::async_trait]
impl Snapshots for Api {
    async fn create_snapshot(
        &self,
        request: Request<CreateSnapshotRequest>,
    ) -> Result<Response<Snapshot>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let ResourceRef { project, id: instance } =
            self.find(&caller, &request.project, Kind::Instance, &request.instance).await?;
        let change = CreateSnapshot { instance, request: &request };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::snapshot(Stored { project, id, version, record })))
    }

    async fn get_snapshot(&self, request: Request<GetSnapshotRequest>) -> Result<Response<Snapshot>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetSnapshotRequest { project, snapshot } = request.into_inner();
        let stored = self.get(&caller, &project, (Kind::Snapshot, &snapshot)).await?;
        Ok(Response::new(Box::pin(self.with_protection(vec![stored])).await?.pop().unwrap_or_default()))
    }

    async fn list_snapshots(
        &self,
        request: Request<ListSnapshotsRequest>,
    ) -> Result<Response<ListSnapshotsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListSnapshotsRequest { project, instance, page_size, page_token } = request.into_inner();
        let instance = match instance.as_str() {
            "" => None,
            id_or_name => Some(self.find(&caller, &project, Kind::Instance, id_or_name).await?.id),
        };
        let matches_instance =
            |record: &SnapshotRecord| instance.is_none_or(|instance| record.instance == instance);
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Snapshot, &project), page, matches_instance).await?;
        let snapshots = Box::pin(self.with_protection(items)).await?;
        Ok(Response::new(ListSnapshotsResponse { snapshots, next_page_token }))
    }

    async fn delete_snapshot(
        &self,
        request: Request<DeleteSnapshotRequest>,
    ) -> Result<Response<DeleteSnapshotResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteSnapshotRequest { project, snapshot, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Snapshot, &snapshot).await?;
        let change = DeleteSnapshot { id, expected: Version(expected_version) };
        let (_, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteSnapshotResponse { version: version.0 }))
    }
}
