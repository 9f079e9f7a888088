//! gRPC handlers for pools.

use fiberlb_proto::v1::{
    CreatePoolRequest, DeletePoolRequest, DeletePoolResponse, GetPoolRequest, ListPoolsRequest,
    ListPoolsResponse, Pool, UpdatePoolRequest, pools_server::Pools,
};
use metadata_store::Version;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, Listed, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreatePool, DeletePool, Stored, UpdatePool},
    metadata::{keys::Kind, records::PoolRecord},
};

#[tonic::async_trait]
impl Pools for Api {
    async fn create_pool(&self, request: Request<CreatePoolRequest>) -> Result<Response<Pool>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreatePoolRequest { project, load_balancer, spec } = request.into_inner();
        let resource = self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let ResourceRef { project, id: balancer } = resource;
        let spec = require_spec(spec)?;
        let change = CreatePool { balancer, spec: &spec };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::pool(Stored { project, id, version, record })))
    }

    async fn get_pool(&self, request: Request<GetPoolRequest>) -> Result<Response<Pool>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetPoolRequest { project, pool } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let stored = self.editor.object(Kind::Pool, &project, id).await?;
        Ok(Response::new(wire::pool(stored)))
    }

    async fn list_pools(
        &self,
        request: Request<ListPoolsRequest>,
    ) -> Result<Response<ListPoolsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListPoolsRequest { project, load_balancer, page_size, page_token } = request.into_inner();
        let (project, balancer) = self.resolve_list_scope(&caller, project, &load_balancer).await?;
        let filter = |record: &PoolRecord| balancer.is_none_or(|balancer| record.balancer == balancer);
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Pool, &project), page, filter).await?;
        let pools = items.into_iter().map(wire::pool).collect();
        Ok(Response::new(ListPoolsResponse { pools, next_page_token }))
    }

    async fn update_pool(&self, request: Request<UpdatePoolRequest>) -> Result<Response<Pool>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdatePoolRequest { project, pool, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let spec = require_spec(spec)?;
        let change = UpdatePool { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::pool(Stored { project, id, version, record })))
    }

    async fn delete_pool(
        &self,
        request: Request<DeletePoolRequest>,
    ) -> Result<Response<DeletePoolResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeletePoolRequest { project, pool, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Pool, &pool).await?;
        let change = DeletePool { id, expected: Version(expected_version) };
        let version = self.delete_all(&project, &caller, &change).await?;
        Ok(Response::new(DeletePoolResponse { version: version.0 }))
    }
}
