//! gRPC handlers for pool members.

use fiberlb_proto::v1::{
    CreateMemberRequest, DeleteMemberRequest, DeleteMemberResponse, GetMemberRequest, ListMembersRequest,
    ListMembersResponse, Member, SetMemberDrainRequest, UpdateMemberRequest, members_server::Members,
};
use metadata_store::{Record, Version};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, Listed, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreateMember, DeleteMember, SetMemberDrain, UpdateMember, decode_member},
    metadata::{
        keys::{self, Kind},
        records::PoolRecord,
    },
};

#[tonic::async_trait]
impl Members for Api {
    async fn create_member(&self, request: Request<CreateMemberRequest>) -> Result<Response<Member>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateMemberRequest { project, pool, spec } = request.into_inner();
        let ResourceRef { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let spec = require_spec(spec)?;
        let change = CreateMember { pool, spec: &spec };
        let ((address, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::member_from_entry(&project, pool, (address, version, record))))
    }

    async fn get_member(&self, request: Request<GetMemberRequest>) -> Result<Response<Member>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetMemberRequest { project, pool, member } = request.into_inner();
        let ResourceRef { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let (slot, version, record) = self.editor.member(&project, pool, &member).await?;
        Ok(Response::new(wire::member(&project, &slot, version, record)))
    }

    async fn list_members(
        &self,
        request: Request<ListMembersRequest>,
    ) -> Result<Response<ListMembersResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListMembersRequest { project, pool, page_size, page_token } = request.into_inner();
        let ResourceRef { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        // A missing pool is an error, not an empty list.
        self.editor.object::<PoolRecord>(Kind::Pool, &project, pool).await?;
        let decode =
            |record: &Record| Ok(Some(wire::member_from_entry(&project, pool, decode_member(record)?)));
        let listing = self.page(&keys::members(&project, pool), (page_size, &page_token), decode).await?;
        let Listed { items: members, next_page_token } = listing;
        Ok(Response::new(ListMembersResponse { members, next_page_token }))
    }

    async fn update_member(&self, request: Request<UpdateMemberRequest>) -> Result<Response<Member>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateMemberRequest { project, pool, member, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let spec = require_spec(spec)?;
        let (slot, ..) = self.editor.member(&project, pool, &member).await?;
        let change = UpdateMember { slot, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::member(&project, &change.slot, version, record)))
    }

    async fn set_member_drain(
        &self,
        request: Request<SetMemberDrainRequest>,
    ) -> Result<Response<Member>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let SetMemberDrainRequest { project, pool, member, drained_by, expected_version } =
            request.into_inner();
        let ResourceRef { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let (slot, ..) = self.editor.member(&project, pool, &member).await?;
        let change = SetMemberDrain { slot, drained_by: &drained_by, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::member(&project, &change.slot, version, record)))
    }

    async fn delete_member(
        &self,
        request: Request<DeleteMemberRequest>,
    ) -> Result<Response<DeleteMemberResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteMemberRequest { project, pool, member, expected_version } = request.into_inner();
        let ResourceRef { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let (slot, ..) = self.editor.member(&project, pool, &member).await?;
        let change = DeleteMember { slot, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteMemberResponse { version: version.0 }))
    }
}
