//! `Namespaces` and `NamespaceQuotas`, which manage namespaces by their full names. Changes go through the Raft
//! log like any other write.

use flaredb_proto::{
    DEFAULT_NAMESPACE,
    v1::{
        CreateNamespaceRequest, DeleteNamespaceRequest, DeleteNamespaceResponse, DescribeNamespaceRequest,
        ListNamespacesRequest, ListNamespacesResponse, Namespace, UpdateNamespaceRequest,
        flare_request::Command, flare_response::Outcome, namespace_quotas_server::NamespaceQuotas,
        namespaces_server::Namespaces, quota_command::Change, refused::Reason,
    },
    validate,
};
use photon_runtime::{Action, Resource};
use tonic::{Request, Response, Status};

use super::{Api, caller::Caller, clients::ClientKind};
use crate::{default_namespace, region, status::RequestError, tenants::Work};

#[tonic::async_trait]
impl Namespaces for Api {
    async fn create_namespace(
        &self,
        request: Request<CreateNamespaceRequest>,
    ) -> Result<Response<Namespace>, Status> {
        let region = self.authorize_namespace(&request, Action::Write, &request.get_ref().name)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::create_namespace(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        let name = request.name.clone();
        namespace_response(&name, region.propose_via(route, Command::CreateNamespace(request)).await?)
    }

    async fn list_namespaces(
        &self,
        request: Request<ListNamespacesRequest>,
    ) -> Result<Response<ListNamespacesResponse>, Status> {
        let caller = Caller::of(&request)?;
        let _turn = self.tenants.admit(caller.project(), Work::inspection).await?;
        self.quarantine.check().map_err(RequestError::from)?;
        let region = self.regions.first()?;
        region.read_index().await?;
        let mut namespaces = region.state.namespaces();
        if !namespaces.iter().any(|namespace| namespace.name == DEFAULT_NAMESPACE) {
            namespaces.push(default_namespace::describe(region)?);
        }
        // Spares a member the cost of one denial for each other namespace.
        namespaces.retain(|namespace| caller.project().is_none() || namespace.project() == caller.project());
        let may_read = |name: &str| caller.authorize(Action::Read, &Resource::Namespace(name)).is_ok();
        let visible = namespaces.into_iter().filter(|namespace| may_read(&namespace.name));
        Ok(Response::new(ListNamespacesResponse { namespaces: visible.map(Into::into).collect() }))
    }

    async fn describe_namespace(
        &self,
        request: Request<DescribeNamespaceRequest>,
    ) -> Result<Response<Namespace>, Status> {
        let name = &request.get_ref().name;
        let caller = Caller::of(&request)?;
        let region = self.authorize_caller(&caller, Action::Read, name)?;
        let _turn = self.tenants.admit(caller.project(), Work::inspection).await?;
        region.read_index().await?;
        Ok(Response::new(region.local_namespace(name)?.into()))
    }

    async fn delete_namespace(
        &self,
        request: Request<DeleteNamespaceRequest>,
    ) -> Result<Response<DeleteNamespaceResponse>, Status> {
        let region = self.authorize_namespace(&request, Action::Admin, &request.get_ref().name)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        let route = client.route(region).await?;
        let name = request.name.clone();
        match region.propose_via(route, Command::DeleteNamespace(request)).await? {
            Outcome::Done(_) => Ok(Response::new(DeleteNamespaceResponse {})),
            // `default` is already empty if it is not stored.
            outcome if name == DEFAULT_NAMESPACE && region::is_refused(&outcome, Reason::NoSuchNamespace) => {
                Ok(Response::new(DeleteNamespaceResponse {}))
            }
            outcome => Err(outcome_error(&name, outcome).into()),
        }
    }
}

#[tonic::async_trait]
impl NamespaceQuotas for Api {
    async fn update_namespace(
        &self,
        request: Request<UpdateNamespaceRequest>,
    ) -> Result<Response<Namespace>, Status> {
        // A service administers its own namespace, but may not raise its quota.
        let region = self.authorize_cluster(&request, Action::Admin)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        let name = request.name.clone();
        validate::namespace(&name).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        if region.namespace(&name).await?.id == default_namespace::PLACEHOLDER {
            default_namespace::create(region, route).await?;
        }
        namespace_response(&name, region.change_quota(route, Change::Update(request)).await?)
    }
}

/// Converts a command's outcome into a response with the updated namespace.
pub(super) fn namespace_response(name: &str, outcome: Outcome) -> Result<Response<Namespace>, Status> {
    match outcome {
        Outcome::Namespace(namespace) => Ok(Response::new(namespace)),
        outcome => Err(outcome_error(name, outcome).into()),
    }
}

pub(super) fn outcome_error(name: &str, outcome: Outcome) -> RequestError {
    match outcome {
        Outcome::Refused(refused) => region::command_error(name, &refused),
        _ => region::unexpected_outcome("a namespace command"),
    }
}
