//! `Namespaces`: creates, lists, describes and deletes namespaces. Changes go through the Raft log like any
//! other write.

use flaredb_proto::{
    DEFAULT_NAMESPACE,
    v1::{
        CreateNamespaceRequest, DeleteNamespaceRequest, DeleteNamespaceResponse, DescribeNamespaceRequest,
        ListNamespacesRequest, ListNamespacesResponse, Namespace, flare_request::Command,
        flare_response::Outcome, namespaces_server::Namespaces, refused::Reason,
    },
    validate,
};
use photon_runtime::{Action, principal};
use tonic::{Request, Response, Status};

use super::{Api, clients::ClientKind, may_read};
use crate::{default_namespace, region, status::RequestError};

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
        let caller = principal(&request)?;
        self.quarantine.check().map_err(RequestError::from)?;
        let region = self.regions.first()?;
        region.read_index().await?;
        let mut namespaces = region.state.namespaces();
        if !namespaces.iter().any(|namespace| namespace.name == DEFAULT_NAMESPACE) {
            namespaces.push(default_namespace::describe(region)?);
        }
        let visible = namespaces.into_iter().filter(|namespace| may_read(caller, &namespace.name));
        Ok(Response::new(ListNamespacesResponse { namespaces: visible.map(Into::into).collect() }))
    }

    async fn describe_namespace(
        &self,
        request: Request<DescribeNamespaceRequest>,
    ) -> Result<Response<Namespace>, Status> {
        let name = &request.get_ref().name;
        let region = self.authorize_namespace(&request, Action::Read, name)?;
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

/// Converts a command's outcome into a response with the updated namespace.
pub(super) fn namespace_response(name: &str, outcome: Outcome) -> Result<Response<Namespace>, Status> {
    match outcome {
        Outcome::Namespace(namespace) => Ok(Response::new(namespace)),
        outcome => Err(outcome_error(name, outcome).into()),
    }
}

fn outcome_error(name: &str, outcome: Outcome) -> RequestError {
    match outcome {
        Outcome::Refused(refused) => region::command_error(name, &refused),
        _ => region::unexpected_outcome("a namespace command"),
    }
}
