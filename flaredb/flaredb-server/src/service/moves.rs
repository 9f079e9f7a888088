//! `Moves`: the RPCs that migrate a namespace's records from another store into this cluster, and back.

use flaredb_proto::{
    v1::{
        BeginImportRequest, EndImportRequest, ImportRequest, LeaveRequest, Namespace, flare_request::Command,
        moves_server::Moves,
    },
    validate,
};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, clients::ClientKind, namespaces::namespace_response};
use crate::status::RequestError;

#[tonic::async_trait]
impl Moves for Api {
    async fn begin_import(
        &self,
        request: Request<BeginImportRequest>,
    ) -> Result<Response<Namespace>, Status> {
        let region = self.authorize_namespace(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::begin_import(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        namespace_response(&name, region.propose_via(route, Command::BeginImport(request)).await?)
    }

    async fn import(&self, request: Request<ImportRequest>) -> Result<Response<Namespace>, Status> {
        let region = self.authorize_namespace(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::import(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        namespace_response(&name, region.propose_via(route, Command::Import(request)).await?)
    }

    async fn end_import(&self, request: Request<EndImportRequest>) -> Result<Response<Namespace>, Status> {
        let region = self.authorize_namespace(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        namespace_response(&name, region.propose_via(route, Command::EndImport(request)).await?)
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<Namespace>, Status> {
        let region = self.authorize_namespace(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        namespace_response(&name, region.propose_via(route, Command::Leave(request)).await?)
    }
}
