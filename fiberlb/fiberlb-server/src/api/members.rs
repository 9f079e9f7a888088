//! Members of pools.

use fiberlb_proto::v1::{
    CreateMemberRequest, DeleteMemberRequest, DeleteMemberResponse, GetMemberRequest, ListMembersRequest,
    ListMembersResponse, Member, UpdateMemberRequest, members_server::Members,
};
use metadata_store::{Record, Version};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, Listed, Place, given, wire};
use crate::{
    editor::{CreateMember, DeleteMember, UpdateMember, member_of},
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
        let Place { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let spec = given(spec)?;
        let change = CreateMember { pool, spec: &spec };
        let ((address, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::seated(&project, pool, (address, version, record))))
    }

    async fn get_member(&self, request: Request<GetMemberRequest>) -> Result<Response<Member>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetMemberRequest { project, pool, member } = request.into_inner();
        let Place { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let (seat, version, record) = self.editor.member(&project, pool, &member).await?;
        Ok(Response::new(wire::member(&project, &seat, version, record)))
    }

    async fn list_members(
        &self,
        request: Request<ListMembersRequest>,
    ) -> Result<Response<ListMembersResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListMembersRequest { project, pool, page_size, page_token } = request.into_inner();
        let Place { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        // A pool without members is another answer than none.
        self.editor.object::<PoolRecord>(Kind::Pool, &project, pool).await?;
        let read = |found: &Record| Ok(Some(wire::seated(&project, pool, member_of(found)?)));
        let listed = self.page(&keys::members(&project, pool), (page_size, &page_token), read).await?;
        let Listed { items: members, next_page_token } = listed;
        Ok(Response::new(ListMembersResponse { members, next_page_token }))
    }

    async fn update_member(&self, request: Request<UpdateMemberRequest>) -> Result<Response<Member>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateMemberRequest { project, pool, member, spec, expected_version } = request.into_inner();
        let Place { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let spec = given(spec)?;
        let (seat, ..) = self.editor.member(&project, pool, &member).await?;
        let change = UpdateMember { seat, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::member(&project, &change.seat, version, record)))
    }

    async fn delete_member(
        &self,
        request: Request<DeleteMemberRequest>,
    ) -> Result<Response<DeleteMemberResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteMemberRequest { project, pool, member, expected_version } = request.into_inner();
        let Place { project, id: pool } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let (seat, ..) = self.editor.member(&project, pool, &member).await?;
        let change = DeleteMember { seat, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteMemberResponse { version: version.0 }))
    }
}
