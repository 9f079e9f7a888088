//! The `Subnets` gRPC service.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use prismnet_proto::v1::{
    CreateSubnetRequest, DeleteSubnetRequest, DeleteSubnetResponse, GetSubnetRequest, ListSubnetsRequest,
    ListSubnetsResponse, Subnet, UpdateSubnetRequest, subnets_server::Subnets,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreateSubnet, DeleteSubnet, Stored, UpdateSubnet},
    metadata::{
        keys::{self, Kind},
        records::SubnetRecord,
    },
};

#[tonic::async_trait]
impl Subnets for Api {
    async fn create_subnet(&self, request: Request<CreateSubnetRequest>) -> Result<Response<Subnet>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateSubnetRequest { project, network, spec } = request.into_inner();
        let ResourceRef { project, id: network } =
            self.find(&caller, &project, Kind::Network, &network).await?;
        let spec = require_spec(spec)?;
        self.check_subnet_level(&spec).await?;
        let change = CreateSubnet { network, spec: &spec };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::subnet(Stored { project, id, version, record })))
    }

    async fn get_subnet(&self, request: Request<GetSubnetRequest>) -> Result<Response<Subnet>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetSubnetRequest { project, subnet } = request.into_inner();
        let stored = self.find_subnet(&caller, &project, &subnet).await?;
        Ok(Response::new(wire::subnet(stored)))
    }

    async fn list_subnets(
        &self,
        request: Request<ListSubnetsRequest>,
    ) -> Result<Response<ListSubnetsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListSubnetsRequest { project, network, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let listing = match network.as_str() {
            "" => self.list_visible_subnets(&caller, &project, page).await?,
            name_or_id => {
                let Stored { project, id, .. } = self.find_network(&caller, &project, name_or_id).await?;
                let filter = |stored: &Stored<SubnetRecord>| stored.record.network == id;
                self.page(&keys::kind_prefix(Kind::Subnet, Some(&project)), page, filter).await?
            }
        };
        let Listed { items, next_page_token } = listing;
        let subnets = items.into_iter().map(wire::subnet).collect();
        Ok(Response::new(ListSubnetsResponse { subnets, next_page_token }))
    }

    async fn update_subnet(&self, request: Request<UpdateSubnetRequest>) -> Result<Response<Subnet>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateSubnetRequest { project, subnet, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Subnet, &subnet).await?;
        let spec = require_spec(spec)?;
        self.check_subnet_level(&spec).await?;
        let change = UpdateSubnet { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::subnet(Stored { project, id, version, record })))
    }

    async fn delete_subnet(
        &self,
        request: Request<DeleteSubnetRequest>,
    ) -> Result<Response<DeleteSubnetResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteSubnetRequest { project, subnet, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Subnet, &subnet).await?;
        self.ensure_no_members(Kind::Subnet, &project, id).await?;
        let change = DeleteSubnet { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteSubnetResponse { version: version.0 }))
    }
}
