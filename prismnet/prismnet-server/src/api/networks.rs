//! The `Networks` gRPC service.

use futures::future::try_join_all;
use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::{Action, Resource};
use prismnet_proto::v1::{
    CreateNetworkRequest, DeleteNetworkRequest, DeleteNetworkResponse, GetNetworkRequest,
    ListNetworksRequest, ListNetworksResponse, Network, NetworkSpec, UpdateNetworkRequest,
    networks_server::Networks,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreateNetwork, DeleteNetwork, EditError, Stored, UpdateNetwork},
    metadata::{keys::Kind, records::NetworkRecord},
    spec::validate_len,
};

const ALLOWED_PROJECTS_MAX: usize = 1_000;

impl Api {
    /// Authorizes a list of allowed projects, and replaces their names with IDs.
    async fn network_spec(&self, caller: &Caller, spec: Option<NetworkSpec>) -> Result<NetworkSpec, Status> {
        let mut spec = require_spec(spec)?;
        if let Some(entries) = spec.lan_interfaces.as_ref().filter(|_| caller.is_operator()) {
            self.check_lan_interfaces(entries).await?;
        }
        let Some(projects) = &mut spec.allowed_projects else { return Ok(spec) };
        caller.require(Action::Admin, &Resource::Cluster)?;
        validate_len("allowed_projects", &projects.texts, ALLOWED_PROJECTS_MAX).map_err(EditError::from)?;
        if projects.texts != ["*"] {
            self.isolation.require("a list of allowed projects").await?;
            for project in &mut projects.texts {
                *project = self.projects.resolve(caller, project).await?;
            }
        }
        Ok(spec)
    }

    /// Builds a network's API message for this caller, including its subnet IDs.
    async fn describe_network(
        &self,
        caller: &Caller,
        stored: Stored<NetworkRecord>,
    ) -> Result<Network, EditError> {
        let subnets = self.editor.subnet_ids(stored.id).await?;
        Ok(wire::network(stored, &subnets, caller.is_operator()))
    }
}

#[tonic::async_trait]
impl Networks for Api {
    async fn create_network(
        &self,
        request: Request<CreateNetworkRequest>,
    ) -> Result<Response<Network>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateNetworkRequest { project, spec, subnets } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = self.network_spec(&caller, spec).await?;
        for subnet in &subnets {
            self.check_subnet_level(subnet).await?;
        }
        // As in a default network, `photon vm ssh` then works for the first instance.
        if spec.lan_interfaces.is_some()
            && caller.is_operator()
            && self.editor.defaults().await.map_err(EditError::from)?.default_networks
        {
            let group = self.find_group(&caller, &project, "default").await?.id;
            self.editor.allow_ssh(&project, &caller.author(), group).await?;
        }
        let change = CreateNetwork { spec: &spec, subnets: &subnets };
        let ((id, record, subnets), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        let subnets: Vec<_> = subnets.into_iter().map(|(id, _)| id).collect();
        let stored = Stored { project, id, version, record };
        Ok(Response::new(wire::network(stored, &subnets, caller.is_operator())))
    }

    async fn get_network(&self, request: Request<GetNetworkRequest>) -> Result<Response<Network>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetNetworkRequest { project, network } = request.into_inner();
        let stored = self.find_network(&caller, &project, &network).await?;
        Ok(Response::new(self.describe_network(&caller, stored).await?))
    }

    async fn list_networks(
        &self,
        request: Request<ListNetworksRequest>,
    ) -> Result<Response<ListNetworksResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListNetworksRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } = self.list_visible_networks(&caller, &project, page).await?;
        let networks =
            try_join_all(items.into_iter().map(|stored| self.describe_network(&caller, stored))).await?;
        Ok(Response::new(ListNetworksResponse { networks, next_page_token }))
    }

    async fn update_network(
        &self,
        request: Request<UpdateNetworkRequest>,
    ) -> Result<Response<Network>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateNetworkRequest { project, network, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Network, &network).await?;
        let spec = self.network_spec(&caller, spec).await?;
        let change = UpdateNetwork { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(self.describe_network(&caller, Stored { project, id, version, record }).await?))
    }

    async fn delete_network(
        &self,
        request: Request<DeleteNetworkRequest>,
    ) -> Result<Response<DeleteNetworkResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteNetworkRequest { project, network, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Network, &network).await?;
        self.ensure_no_members(Kind::Network, &project, id).await?;
        let change = DeleteNetwork { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteNetworkResponse { version: version.0 }))
    }
}
