//! The part of the `Checks` service that all services share: authorization, project names and limits.

use std::{collections::HashMap, sync::Arc};

use photon_projects::{DEFAULT_PROJECT, Projects};
use photon_runtime::{Action, GrpcServer, Resource, authorize, principal};
use tonic::{Request, Response, Status};

use crate::{
    Impact, MESSAGE_BYTES_MAX, NodeLoss, PORTS_MAX, PublicPort, ResourceProblem,
    v1::{
        Empty, Prediction, PublicPorts, ResourceProblems, StartFailure,
        checks_server::{Checks, ChecksServer},
    },
};

const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
const PROJECT_ITEMS_MAX: usize = 100;
const PROBLEMS_MAX: usize = 4_000;
const MESSAGE_TEXT_BYTES_MAX: usize = 1_000;

/// A service's answers. An error means that the answer is unknown, as when the records may be stale.
#[tonic::async_trait]
pub trait Checker: Send + Sync + 'static {
    /// Returns the resources that would be affected without the lost and the absent nodes.
    async fn predict(&self, loss: &NodeLoss) -> Result<Vec<Impact>, Status>;

    /// Returns the problems of resources on all nodes. Each voter asks periodically, so this must be cheap.
    async fn problems(&self) -> Result<Vec<ResourceProblem>, Status> {
        Ok(Vec::new())
    }

    /// Returns the TCP ports on which this process serves clients now.
    async fn public_ports(&self) -> Result<Vec<PublicPort>, Status> {
        Ok(Vec::new())
    }

    /// Learns whether a process of this node would fail to start again. A failure is repeated while it lasts.
    fn set_start_failure(&self, _is_present: bool) {}
}

/// Adds the `Checks` service to a control API.
pub fn serve(server: GrpcServer, checker: Arc<dyn Checker>, projects: Projects) -> GrpcServer {
    let service = ChecksServer::new(Api { checker, projects }).max_decoding_message_size(MESSAGE_BYTES_MAX);
    server.descriptors(FILE_DESCRIPTOR_SET).internal(service)
}

struct Api {
    checker: Arc<dyn Checker>,
    projects: Projects,
}

impl Api {
    fn project_name(&self, id: &str) -> String {
        if id.is_empty() { String::new() } else { self.projects.name(id) }
    }
}

#[tonic::async_trait]
impl Checks for Api {
    async fn check_node_loss(&self, request: Request<NodeLoss>) -> Result<Response<Prediction>, Status> {
        admit_operator(&request)?;
        let mut impacts = self.checker.predict(request.get_ref()).await?;
        for impact in &mut impacts {
            impact.project = self.project_name(&impact.project_id);
        }
        Ok(Response::new(Prediction { impacts }))
    }

    async fn list_resource_problems(
        &self,
        request: Request<Empty>,
    ) -> Result<Response<ResourceProblems>, Status> {
        admit_operator(&request)?;
        let mut problems = self.checker.problems().await?;
        problems.sort_by(|left, right| (&left.kind, &left.name).cmp(&(&right.kind, &right.name)));
        let mut problems = truncate_fairly(problems, |problem| &problem.project_id, PROBLEMS_MAX);
        for problem in &mut problems {
            problem.project = self.project_name(&problem.project_id);
            problem.fix = format!("{} --project {}", problem.fix, problem.project);
            for fix in &mut problem.fixes {
                fix.arguments.insert("project".to_owned(), problem.project.clone());
            }
            problem.message.truncate(problem.message.floor_char_boundary(MESSAGE_TEXT_BYTES_MAX));
        }
        Ok(Response::new(ResourceProblems { problems }))
    }

    async fn list_public_ports(&self, request: Request<Empty>) -> Result<Response<PublicPorts>, Status> {
        admit_operator(&request)?;
        let mut ports = self.checker.public_ports().await?;
        ports.sort_by(|left, right| left.address.cmp(&right.address));
        let mut ports = truncate_fairly(ports, |port| &port.project_id, PORTS_MAX);
        for port in &mut ports {
            port.project = self.project_name(&port.project_id);
        }
        Ok(Response::new(PublicPorts { ports }))
    }

    async fn report_start_failure(&self, request: Request<StartFailure>) -> Result<Response<Empty>, Status> {
        authorize(principal(&request)?, Action::Admin, &Resource::Cluster)?;
        self.checker.set_start_failure(request.get_ref().is_present);
        Ok(Response::new(Empty::default()))
    }
}

/// The answers name the resources of all projects. Like the disks, only operators may read them.
fn admit_operator<T>(request: &Request<T>) -> Result<(), Status> {
    let denied = |_denied| Status::permission_denied("only operators may run checks");
    authorize(principal(request)?, Action::Read, &Resource::Disks).map_err(denied)
}

/// Keeps the items of the cloud and of `default` first. The other projects then take turns.
fn truncate_fairly<T>(items: Vec<T>, project_of: fn(&T) -> &str, items_max: usize) -> Vec<T> {
    let mut counts = HashMap::<String, usize>::new();
    let mut ranked = Vec::new();
    for item in items {
        let project = project_of(&item);
        let count = counts.entry(project.to_owned()).or_default();
        *count += 1;
        if *count <= PROJECT_ITEMS_MAX {
            let rank = if ["", DEFAULT_PROJECT].contains(&project) { 0 } else { *count };
            ranked.push((rank, item));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(items_max).map(|(_, item)| item).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_project_cannot_crowd_out_others() {
        let mut projects = vec!["noisy"; 500];
        projects.extend(["quiet", DEFAULT_PROJECT, DEFAULT_PROJECT]);

        let few = truncate_fairly(projects.clone(), |project| project, 4);
        let many = truncate_fairly(projects, |project| project, PROBLEMS_MAX);

        assert_eq!(few, [DEFAULT_PROJECT, DEFAULT_PROJECT, "noisy", "quiet"]);
        assert_eq!(many.len(), PROJECT_ITEMS_MAX + 3);
    }
}
