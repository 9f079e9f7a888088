//! The `NodeChecks` service.

use std::time::Duration;

use photon_client::operations::nodes::not_found;
use photon_cluster::node_loss::Departure;
use photon_join_proto::cloud::{
    CheckNodesRequest, GetToleranceRequest, NodeCheck, Tolerance, node_checks_server::NodeChecks,
};
use photon_runtime::{Action, Resource, advice::invalid_field, authorize, principal, roster::RosterNode};
use tokio::{sync::Mutex, time::Instant};
use tonic::{Request, Response, Status};

use super::{Api, Reply, edit_error_status};

const NODES_MAX: usize = 100;
const TOLERANCE_LIFETIME: Duration = Duration::from_secs(15);

/// The latest tolerance, and when its search began.
pub(super) type ToleranceCache = Mutex<Option<(Instant, Tolerance)>>;

#[tonic::async_trait]
impl NodeChecks for Api {
    async fn check_nodes(&self, request: Request<CheckNodesRequest>) -> Reply<NodeCheck> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        // The answer names the resources of all projects, which services may not read.
        authorize(principal(&request)?, Action::Read, &Resource::Disks)?;
        let CheckNodesRequest { nodes, is_removal } = request.into_inner();
        if nodes.len() > NODES_MAX {
            return Err(invalid_field("nodes", format!("at most {NODES_MAX} are accepted")));
        }
        let report = self.control()?.problems.report(true).await?;
        let mut names = Vec::new();
        for node in &nodes {
            names.push(self.resolve_node(&report.prober.roster, node).await?);
        }
        let departure = if is_removal { Departure::Removal } else { Departure::PowerLoss };
        Ok(Response::new(report.predictor().check(&names, departure).await))
    }

    async fn get_tolerance(&self, request: Request<GetToleranceRequest>) -> Reply<Tolerance> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        let requested_at = Instant::now();
        let age_max = if request.get_ref().refresh { Duration::ZERO } else { TOLERANCE_LIFETIME };
        let mut cache = self.tolerance.lock().await;
        if let Some((_, tolerance)) =
            cache.as_ref().filter(|(began_at, _)| *began_at + age_max >= requested_at)
        {
            return Ok(Response::new(tolerance.clone()));
        }
        let began_at = Instant::now();
        let report = self.control()?.problems.report(false).await?;
        let tolerance = report.predictor().tolerance().await;
        *cache = Some((began_at, tolerance.clone()));
        Ok(Response::new(tolerance))
    }
}

impl Api {
    /// Finds a node by its name or number. Only a number needs quorum.
    async fn resolve_node<'a>(&self, roster: &'a [RosterNode], node: &str) -> Result<&'a str, Status> {
        let find = |name: &str| roster.iter().find(|entry| entry.name.eq_ignore_ascii_case(name));
        let mut found = find(node);
        if found.is_none() && node.parse::<u64>().is_ok() {
            let records = self.records()?.nodes().await.map_err(|error| edit_error_status(&error))?;
            found =
                records.iter().find(|record| record.is_called(node)).and_then(|record| find(&record.name));
        }
        found.map(|entry| entry.name.as_str()).ok_or_else(|| edit_error_status(&not_found(node)))
    }
}
