//! The `Problems` service.

use photon_join_proto::cloud::{ListProblemsRequest, ListProblemsResponse, problems_server::Problems};
use photon_runtime::{Action, Resource, authorize, principal};
use tonic::{Request, Response};

use super::{Api, Reply};

#[tonic::async_trait]
impl Problems for Api {
    async fn list_problems(&self, request: Request<ListProblemsRequest>) -> Reply<ListProblemsResponse> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        let report = self.control()?.problems.report(request.get_ref().refresh).await?;
        let count = |voters: usize| u32::try_from(voters).unwrap_or(u32::MAX);
        Ok(Response::new(ListProblemsResponse {
            problems: report.problems.clone(),
            silenced: report.silenced.clone(),
            hidden_ids: report.hidden_ids.iter().cloned().collect(),
            is_starting: report.is_starting,
            voters: report.quorum.map_or(0, |quorum| count(quorum.voters)),
            ready_voters: report.quorum.map_or(0, |quorum| count(quorum.ready)),
        }))
    }
}
