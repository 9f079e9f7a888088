//! The `Silences` service.

use metadata_store::StoreError;
use photon_join_proto::cloud::{
    CreateSilenceRequest, DeleteSilenceRequest, Empty, ListSilencesResponse, Silence, silences_server,
};
use photon_records::steady_clock::latest_unix_ms;
use photon_runtime::{Action, Principal, Resource, authorize, errors::chain, principal};
use tonic::{Request, Response, Status};

use super::{Api, Reply, require_field};
use crate::control::problems::silences::Silences;

const ATTEMPTS_MAX: usize = 8;

#[tonic::async_trait]
impl silences_server::Silences for Api {
    async fn create_silence(&self, request: Request<CreateSilenceRequest>) -> Reply<ListSilencesResponse> {
        let author = match principal(&request)? {
            Principal::Operator { name, .. } => name.clone(),
            other => other.to_string(),
        };
        let request = self.authorize_operator(request, Action::Admin)?;
        require_field("kind", &request.kind)?;
        let report = self.control()?.problems.report(false).await?;
        let problems = [&report.problems[..], &report.silenced].concat();
        self.edit_silences(|silences| silences.create(&request, &problems, &author, latest_unix_ms())).await
    }

    async fn list_silences(&self, request: Request<Empty>) -> Reply<ListSilencesResponse> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        let silences = Silences::read(&*self.control()?.store).await.map_err(store_status)?;
        Ok(Response::new(ListSilencesResponse {
            silences: silences.active(latest_unix_ms()).cloned().collect(),
        }))
    }

    async fn delete_silence(&self, request: Request<DeleteSilenceRequest>) -> Reply<ListSilencesResponse> {
        let DeleteSilenceRequest { kind, subject } = self.authorize_operator(request, Action::Admin)?;
        require_field("kind", &kind)?;
        self.edit_silences(|silences| silences.delete(&kind, &subject)).await
    }
}

impl Api {
    async fn edit_silences(
        &self,
        edit: impl Fn(&mut Silences) -> Result<Vec<Silence>, Status>,
    ) -> Reply<ListSilencesResponse> {
        let store = &*self.control()?.store;
        for _attempt in 0..ATTEMPTS_MAX {
            let mut record = Silences::read(store).await.map_err(store_status)?;
            let silences = edit(&mut record)?;
            match record.write(store).await {
                Ok(()) => return Ok(Response::new(ListSilencesResponse { silences })),
                Err(StoreError::Conflict(_)) => {}
                Err(error) => return Err(store_status(error)),
            }
        }
        Err(Status::aborted("the silences are changing too often; try again"))
    }
}

fn store_status(error: StoreError) -> Status {
    Status::new(photon_records::code(&error), chain(&error).to_string())
}
