//! FiberLB's answers for `photon doctor` and `photon node check`.
//!
//! They come from this node's plan and the cached reports of all nodes, so no question reads the store. `site`
//! is the shared view of a load balancer, and `loss` predicts the loss of nodes. `outages`, `certificates` and
//! `references` find problems, and `interruptions` assesses a change. Nothing runs between two questions.

mod certificates;
mod interruptions;
mod loss;
mod outages;
mod ports;
mod references;
mod site;

use std::{collections::HashMap, sync::Arc};

use photon_checks::{Checker, Impact, NodeLoss, PublicPort, ResourceProblem};
use photon_records::unix_ms;
use photon_runtime::{Context, Health};
use tokio::sync::watch;
use tonic::Status;
use uuid::Uuid;

use self::{certificates::ExpiryMetric, loss::Predictor, references::ReferenceCache, site::Site};
pub(crate) use self::{
    interruptions::{Comparison, dependencies},
    outages::unproven_nodes,
    references::find_broken_references,
};
use crate::{api::Api, editor::EditError, plan::Plan, status::NodeRecords, traffic::NodeTraffic};

/// The readiness condition that the informer maintains. It has a reason while the plan may be stale.
pub(crate) const PLAN_CONDITION: &str = "balancers";

/// Implements the `Checks` service.
pub(crate) struct Assessor {
    api: Api,
    /// This node's name and plans. `None` in a process without a data plane.
    local: Option<(String, watch::Receiver<Arc<Plan>>)>,
    /// The name of the metadata backend.
    backend: &'static str,
    health: Health,
    references: ReferenceCache,
}

impl Assessor {
    /// Also registers the metric of the certificates' expiry.
    pub(crate) fn new(
        api: Api,
        local: Option<&NodeTraffic>,
        backend: &'static str,
        context: &Context,
    ) -> Self {
        if let Some(local) = local {
            let metric = Box::new(ExpiryMetric(local.plans.clone()));
            context.metrics.register_unprefixed(|registry| registry.register_collector(metric));
        }
        Self {
            api,
            local: local.map(|local| (local.node.clone(), local.plans.clone())),
            backend,
            health: context.health.clone(),
            references: ReferenceCache::default(),
        }
    }

    fn current_plan(&self) -> Result<Arc<Plan>, Status> {
        let Some((_, plans)) = &self.local else {
            return Err(Status::unavailable("this process serves no load balancers"));
        };
        let condition = self.health.readiness().conditions.remove(PLAN_CONDITION);
        if let Some(reason) = condition.and_then(|state| state.reason) {
            return Err(Status::unavailable(format!("the load balancers may be out of date: {reason}")));
        }
        Ok(Arc::clone(&plans.borrow()))
    }

    async fn live_nodes(&self) -> Result<NodeRecords, EditError> {
        Ok(self.api.nodes.living().await?)
    }
}

#[tonic::async_trait]
impl Checker for Assessor {
    async fn predict(&self, loss: &NodeLoss) -> Result<Vec<Impact>, Status> {
        let plan = self.current_plan()?;
        let nodes = self.live_nodes().await?;
        Ok(Predictor::new(&plan, &nodes, loss, self.backend).impacts())
    }

    async fn problems(&self) -> Result<Vec<ResourceProblem>, Status> {
        let plan = self.current_plan()?;
        let nodes = self.live_nodes().await?;
        let broken = self.references.refresh(&plan, &self.api.editor.cloud).await;
        Ok(all_problems(&plan, &nodes, broken, unix_ms()))
    }

    async fn public_ports(&self) -> Result<Vec<PublicPort>, Status> {
        let Some((name, plans)) = &self.local else { return Ok(Vec::new()) };
        let plan = Arc::clone(&plans.borrow());
        let nodes = self.live_nodes().await?;
        let Some(node) = nodes.get(name) else { return Ok(Vec::new()) };
        Ok(ports::public_ports(&plan, node, node.public_address.and_then(ports::network_of)))
    }
}

/// `broken` has each load balancer's broken references to other services.
fn all_problems(
    plan: &Plan,
    nodes: &NodeRecords,
    mut broken: HashMap<Uuid, Vec<String>>,
    now_unix_ms: u64,
) -> Vec<ResourceProblem> {
    let mut problems = Vec::new();
    for site in Site::all(plan) {
        let remote = broken.remove(&site.id).unwrap_or_default();
        problems.extend(outages::problem(&site, nodes, now_unix_ms).map(|problem| (site.id, problem)));
        problems.extend(outages::port_problem(&site, nodes).map(|problem| (site.id, problem)));
        problems.extend(outages::node_problem(&site, nodes).map(|problem| (site.id, problem)));
        problems.extend(references::problem(&site, remote).map(|problem| (site.id, problem)));
    }
    for &id in plan.source.certificates.keys() {
        problems
            .extend(certificates::problems(plan, id, now_unix_ms).into_iter().map(|problem| (id, problem)));
    }
    let mut problems = with_unique_names(problems);
    problems.extend(outages::address_pool_problems(plan, nodes));
    problems
}

/// Replaces repeated names, which the Octavia API allows, with the resources' IDs.
fn with_unique_names(mut problems: Vec<(Uuid, ResourceProblem)>) -> Vec<ResourceProblem> {
    let mut owners = HashMap::new();
    for (id, problem) in &mut problems {
        let key = (problem.kind.clone(), problem.project_id.clone(), problem.name.clone());
        if owners.insert(key, *id).is_some() {
            problem.name = id.to_string();
        }
    }
    problems.into_iter().map(|(_, problem)| problem).collect()
}

/// Describes the problems of one load balancer that need no call to another service.
pub(crate) fn describe_problems(plan: &Plan, id: Uuid, nodes: &NodeRecords, now_unix_ms: u64) -> Vec<String> {
    let Some(site) = Site::new(plan, id) else { return Vec::new() };
    let mut problems = Vec::from_iter(outages::problem(&site, nodes, now_unix_ms));
    problems.extend(references::problem(&site, Vec::new()));
    for certificate in site.certificates() {
        problems.extend(certificates::problems(plan, certificate, now_unix_ms));
    }
    problems.into_iter().map(|problem| problem.message).collect()
}

/// A resource's name, or its ID if it has none.
fn label(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { name.to_owned() }
}

/// Names a resource in a suggested command. A tenant's name must not become shell syntax or an option.
fn argument(name: &str, id: Uuid) -> String {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && !name.starts_with('-') { label(name, id) } else { id.to_string() }
}

#[cfg(test)]
mod tests;
