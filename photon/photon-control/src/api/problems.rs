//! The `Problems`, `ProjectProblems` and `PortProbes` services.

use std::time::Duration;

use photon_cluster::problems::ports::{self, PORTS_MAX};
use photon_join_proto::cloud::{
    CheckPortsRequest, CheckPortsResponse, ListProblemsRequest, ListProblemsResponse,
    ListProjectProblemsRequest, ListProjectProblemsResponse, port_probes_server::PortProbes,
    problems_server::Problems, project_problems_server::ProjectProblems,
};
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::{
    Action, Resource, advice::invalid_field, authorize, health::REHEARSE_METADATA, period_start, principal,
};
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status};

use super::{Api, Reply};

/// All members together cause at most one evaluation in this time.
const MEMBER_REFRESH_INTERVAL: Duration = Duration::from_secs(2);

#[tonic::async_trait]
impl Problems for Api {
    async fn list_problems(&self, request: Request<ListProblemsRequest>) -> Reply<ListProblemsResponse> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        let monitor = &self.control()?.problems;
        if request.metadata().contains_key(REHEARSE_METADATA) {
            monitor.rehearse().await?;
        }
        let report = monitor.report_with_resources(request.get_ref().refresh).await?;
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

#[tonic::async_trait]
impl ProjectProblems for Api {
    async fn list_project_problems(
        &self,
        request: Request<ListProjectProblemsRequest>,
    ) -> Reply<ListProjectProblemsResponse> {
        let caller = principal(&request)?;
        let ListProjectProblemsRequest { project, refresh } = request.get_ref();
        let own_project = caller.project();
        authorize(caller, Action::Read, &Resource::Balancing(own_project.unwrap_or(DEFAULT_PROJECT)))?;
        let project_id = match own_project {
            Some(id) if ["", id, &self.projects.name(id)].contains(&project.as_str()) => id.to_owned(),
            Some(_) => return Err(Status::not_found("there is no such project")),
            None => self.project_filter(None, project).await?.unwrap_or_else(|| DEFAULT_PROJECT.to_owned()),
        };
        if *refresh && own_project.is_some() {
            sleep_until(period_start(Instant::now(), MEMBER_REFRESH_INTERVAL) + MEMBER_REFRESH_INTERVAL)
                .await;
        }
        let report = self.control()?.problems.report_with_resources(*refresh).await?;
        let mut problems = report.resources.of_project(&project_id);
        for problem in &mut problems {
            let listed = report.problems.iter().find(|listed| listed.id == problem.id);
            problem.since_unix_ms = listed.map_or(0, |listed| listed.since_unix_ms);
        }
        Ok(Response::new(ListProjectProblemsResponse {
            problems,
            project: self.projects.name(&project_id),
            is_member: own_project.is_some(),
        }))
    }
}

#[tonic::async_trait]
impl PortProbes for Api {
    async fn check_ports(&self, request: Request<CheckPortsRequest>) -> Reply<CheckPortsResponse> {
        authorize(principal(&request)?, Action::Admin, &Resource::Cluster)?;
        if !self.has_file_token(&request) {
            return Err(Status::permission_denied("only voters may have ports probed"));
        }
        let targets = &request.get_ref().targets;
        if targets.len() > PORTS_MAX {
            return Err(invalid_field("targets", format!("at most {PORTS_MAX} are accepted")));
        }
        Ok(Response::new(CheckPortsResponse { ports: ports::probe(targets).await }))
    }
}
