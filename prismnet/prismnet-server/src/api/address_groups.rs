//! The `AddressGroups` gRPC service.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use prismnet_proto::v1::{
    AddressGroup, CreateAddressGroupRequest, DeleteAddressGroupRequest, DeleteAddressGroupResponse,
    GetAddressGroupRequest, ListAddressGroupsRequest, ListAddressGroupsResponse, UpdateAddressGroupRequest,
    address_groups_server::AddressGroups,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreateAddressGroup, DeleteAddressGroup, Stored, UpdateAddressGroup},
    metadata::{keys::Kind, records::AddressGroupRecord},
};

#[tonic::async_trait]
impl AddressGroups for Api {
    async fn create_address_group(
        &self,
        request: Request<CreateAddressGroupRequest>,
    ) -> Result<Response<AddressGroup>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateAddressGroupRequest { project, spec } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = require_spec(spec)?;
        let change = CreateAddressGroup { spec: &spec };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::address_group(Stored { project, id, version, record })))
    }

    async fn get_address_group(
        &self,
        request: Request<GetAddressGroupRequest>,
    ) -> Result<Response<AddressGroup>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetAddressGroupRequest { project, address_group } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::AddressGroup, &address_group).await?;
        let stored = self.editor.object(Kind::AddressGroup, &project, id).await?;
        Ok(Response::new(wire::address_group(stored)))
    }

    async fn list_address_groups(
        &self,
        request: Request<ListAddressGroupsRequest>,
    ) -> Result<Response<ListAddressGroupsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListAddressGroupsRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let filter = |_: &AddressGroupRecord| true;
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::AddressGroup, &project), page, filter).await?;
        let address_groups = items.into_iter().map(wire::address_group).collect();
        Ok(Response::new(ListAddressGroupsResponse { address_groups, next_page_token }))
    }

    async fn update_address_group(
        &self,
        request: Request<UpdateAddressGroupRequest>,
    ) -> Result<Response<AddressGroup>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateAddressGroupRequest { project, address_group, spec, expected_version } =
            request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::AddressGroup, &address_group).await?;
        let spec = require_spec(spec)?;
        let change = UpdateAddressGroup { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::address_group(Stored { project, id, version, record })))
    }

    async fn delete_address_group(
        &self,
        request: Request<DeleteAddressGroupRequest>,
    ) -> Result<Response<DeleteAddressGroupResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteAddressGroupRequest { project, address_group, expected_version } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::AddressGroup, &address_group).await?;
        let change = DeleteAddressGroup { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteAddressGroupResponse { version: version.0 }))
    }
}
