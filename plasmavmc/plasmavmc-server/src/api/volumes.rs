//! API handlers for volumes, both attached and unattached.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    CreateVolumeRequest, DeleteVolumeRequest, DeleteVolumeResponse, GetVolumeRequest, ListVolumesRequest,
    ListVolumesResponse, UpdateVolumeRequest, Volume, volumes_server::Volumes,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    editor::{CreateVolume, DeleteVolume, Stored, UpdateVolume},
    metadata::{keys::Kind, records::VolumeRecord},
};

#[tonic::async_trait]
impl Volumes for Api {
    async fn create_volume(&self, request: Request<CreateVolumeRequest>) -> Result<Response<Volume>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let project = self.projects.resolve(&caller, &request.project).await?;
        let change = CreateVolume { request: &request };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::volume(Stored { project, id, version, record })))
    }

    async fn get_volume(&self, request: Request<GetVolumeRequest>) -> Result<Response<Volume>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetVolumeRequest { project, volume } = request.into_inner();
        Ok(Response::new(wire::volume(self.get(&caller, &project, (Kind::Volume, &volume)).await?)))
    }

    async fn list_volumes(
        &self,
        request: Request<ListVolumesRequest>,
    ) -> Result<Response<ListVolumesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListVolumesRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Volume, &project), page, |_: &VolumeRecord| true).await?;
        let volumes = items.into_iter().map(wire::volume).collect();
        Ok(Response::new(ListVolumesResponse { volumes, next_page_token }))
    }

    async fn update_volume(&self, request: Request<UpdateVolumeRequest>) -> Result<Response<Volume>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &request.project, Kind::Volume, &request.volume).await?;
        let change = UpdateVolume { id, request: &request };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::volume(Stored { project, id, version, record })))
    }

    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Result<Response<DeleteVolumeResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteVolumeRequest { project, volume, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Volume, &volume).await?;
        let change = DeleteVolume { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteVolumeResponse { version: version.0 }))
    }
}
