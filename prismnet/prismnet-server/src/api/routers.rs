//! The `Routers` gRPC service: routers and their interfaces.

use futures::future::try_join_all;
use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use prismnet_proto::v1::{
    ConnectSubnetRequest, CreateRouterRequest, DeleteRouterRequest, DeleteRouterResponse,
    DisconnectSubnetRequest, GetRouterRequest, ListRoutersRequest, ListRoutersResponse, Router,
    RouterInterface, UpdateRouterRequest, routers_server::Routers,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef, require_spec, shared_networks::optional, wire};
use crate::{
    editor::{ConnectSubnet, CreateRouter, DeleteRouter, DisconnectSubnet, EditError, Stored, UpdateRouter},
    metadata::{
        keys::Kind,
        records::{PortRecord, RouterRecord},
    },
};

impl Api {
    /// Builds a router's API message, reading the interface addresses from its ports.
    async fn describe_router(&self, stored: Stored<RouterRecord>) -> Result<Router, EditError> {
        let interfaces = stored.record.interfaces.iter();
        let interfaces =
            interfaces.map(|(subnet, port)| self.describe_interface(&stored.project, *subnet, *port));
        let interfaces = try_join_all(interfaces).await?;
        Ok(wire::router(stored, interfaces))
    }

    async fn describe_interface(
        &self,
        project: &str,
        subnet: Uuid,
        port: Uuid,
    ) -> Result<RouterInterface, EditError> {
        // The interface may have been removed concurrently.
        let stored: Option<Stored<PortRecord>> =
            optional(self.editor.object(Kind::Port, project, port).await)?;
        let address = stored.and_then(|stored| {
            let mut fixed_ips = stored.record.addresses.into_iter();
            fixed_ips.find(|fixed_ip| fixed_ip.subnet == subnet).map(|fixed_ip| fixed_ip.address.to_string())
        });
        Ok(RouterInterface {
            subnet_id: subnet.to_string(),
            port_id: port.to_string(),
            address: address.unwrap_or_default(),
        })
    }
}

#[tonic::async_trait]
impl Routers for Api {
    async fn create_router(&self, request: Request<CreateRouterRequest>) -> Result<Response<Router>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateRouterRequest { project, spec, subnets } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = require_spec(spec)?;
        let change = CreateRouter { spec: &spec, subnets: &subnets };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(self.describe_router(Stored { project, id, version, record }).await?))
    }

    async fn get_router(&self, request: Request<GetRouterRequest>) -> Result<Response<Router>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetRouterRequest { project, router } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Router, &router).await?;
        let stored = self.editor.object(Kind::Router, &project, id).await?;
        Ok(Response::new(self.describe_router(stored).await?))
    }

    async fn list_routers(
        &self,
        request: Request<ListRoutersRequest>,
    ) -> Result<Response<ListRoutersResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListRoutersRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Router, &project), page, |_: &RouterRecord| true).await?;
        let routers = try_join_all(items.into_iter().map(|stored| self.describe_router(stored))).await?;
        Ok(Response::new(ListRoutersResponse { routers, next_page_token }))
    }

    async fn update_router(&self, request: Request<UpdateRouterRequest>) -> Result<Response<Router>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateRouterRequest { project, router, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Router, &router).await?;
        let spec = require_spec(spec)?;
        let change = UpdateRouter { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(self.describe_router(Stored { project, id, version, record }).await?))
    }

    async fn delete_router(
        &self,
        request: Request<DeleteRouterRequest>,
    ) -> Result<Response<DeleteRouterResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteRouterRequest { project, router, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Router, &router).await?;
        let change = DeleteRouter { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteRouterResponse { version: version.0 }))
    }

    async fn connect_subnet(
        &self,
        request: Request<ConnectSubnetRequest>,
    ) -> Result<Response<Router>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let ConnectSubnetRequest { project, router, subnet, port } = request.into_inner();
        let ResourceRef { project, id: router } = self.find(&caller, &project, Kind::Router, &router).await?;
        let port = match port.as_str() {
            "" => None,
            name_or_id => Some(self.editor.resolve_id(Kind::Port, &project, name_or_id).await?),
        };
        let subnet = self.editor.resolve_id(Kind::Subnet, &project, &subnet).await?;
        let change = ConnectSubnet { router, subnet, port };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(self.describe_router(Stored { project, id: router, version, record }).await?))
    }

    async fn disconnect_subnet(
        &self,
        request: Request<DisconnectSubnetRequest>,
    ) -> Result<Response<Router>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DisconnectSubnetRequest { project, router, subnet } = request.into_inner();
        let ResourceRef { project, id: router } = self.find(&caller, &project, Kind::Router, &router).await?;
        let subnet = self.editor.resolve_id(Kind::Subnet, &project, &subnet).await?;
        let change = DisconnectSubnet { router, subnet };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(self.describe_router(Stored { project, id: router, version, record }).await?))
    }
}
