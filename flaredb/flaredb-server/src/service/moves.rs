//! `Moves`: the steps by which the records of a namespace come from another store, and go back.

use flaredb_proto::{
    v1::{
        BeginImportRequest, EndImportRequest, ImportRequest, LeaveRequest, Namespace, flare_request::Command,
        moves_server::Moves,
    },
    validate,
};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, clients::ClientKind, namespaces::changed};
use crate::status::Refusal;

#[tonic::async_trait]
impl Moves for Api {
    async fn begin_import(
        &self,
        request: Request<BeginImportRequest>,
    ) -> Result<Response<Namespace>, Status> {
        let region = self.allow(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::of(&request);
        let request = request.into_inner();
        validate::begin_import(&request).map_err(Refusal::from)?;
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        changed(&name, region.propose_via(route, Command::BeginImport(request)).await?)
    }

    async fn import(&self, request: Request<ImportRequest>) -> Result<Response<Namespace>, Status> {
        let region = self.allow(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::of(&request);
        let request = request.into_inner();
        validate::import(&request).map_err(Refusal::from)?;
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        changed(&name, region.propose_via(route, Command::Import(request)).await?)
    }

    async fn end_import(&self, request: Request<EndImportRequest>) -> Result<Response<Namespace>, Status> {
        let region = self.allow(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::of(&request);
        let request = request.into_inner();
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        changed(&name, region.propose_via(route, Command::EndImport(request)).await?)
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<Namespace>, Status> {
        let region = self.allow(&request, Action::Admin, &request.get_ref().namespace)?;
        let client = ClientKind::of(&request);
        let request = request.into_inner();
        let route = client.route(region).await?;
        let name = request.namespace.clone();
        changed(&name, region.propose_via(route, Command::Leave(request)).await?)
    }
}
