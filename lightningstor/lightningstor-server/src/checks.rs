//! LightningSTOR's answers to `photon node check`.
//!
//! The placement model answers from the disks' totals, at a cost that does not depend on the data. Those
//! include garbage and name no objects, so a block that would be unreadable is only a suspicion. `buckets`
//! then applies the same model to each object, if there are few enough.

mod buckets;
pub(crate) mod file_keys;
mod removal;
mod snapshot;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use http::Uri;
use metadata_store::Backend;
use photon_checks::{Checker, Impact, Kind, Node, NodeLoss, Outcome, PublicPort, ResourceProblem};
use photon_projects::Projects;
use photon_runtime::{OpenPort, errors::chain};
use tonic::Status;

pub(crate) use self::removal::removal_risk;
use self::snapshot::{Snapshot, Snapshots};
use crate::{
    metadata::ServiceStore,
    storage::{
        blocks::Blocks,
        cluster::View,
        placement::{Condition, Loss, Power, Rejection},
        survey::{Survey, UNCOUNTED},
    },
};

/// `photon status` asks once per node, and these calls share a snapshot.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(1);
/// The size of the upload whose acceptance is predicted.
const UPLOAD_BYTES: usize = 1 << 20;

/// Implements [`Checker`].
#[derive(Debug)]
pub(crate) struct Checks {
    blocks: Blocks,
    store: ServiceStore,
    backend: Backend,
    own_address: String,
    ports: Vec<SocketAddr>,
    snapshots: Snapshots,
    projects: Option<Projects>,
}

impl Checks {
    pub(crate) fn new(blocks: &Blocks, store: &ServiceStore, backend: Backend, own_address: &str) -> Self {
        Self {
            blocks: blocks.clone(),
            store: store.clone(),
            backend,
            own_address: own_address.to_owned(),
            ports: Vec::new(),
            snapshots: Snapshots::default(),
            projects: None,
        }
    }

    /// Enables the checks of the keys' owners.
    pub(crate) fn with_projects(self, projects: Projects) -> Self {
        Self { projects: Some(projects), ..self }
    }

    pub(crate) fn with_port(mut self, port: &OpenPort) -> Self {
        self.ports.push(port.address());
        self.ports.extend(port.tls_address());
        self
    }

    async fn assess(&self, nodes: &NodeLoss, age_max: Duration) -> Result<Assessment, Status> {
        let snapshot = self.snapshots.get(&self.blocks, age_max).await;
        if snapshot.survey.view.ids.is_empty() {
            return Err(Status::unavailable("this process does not know the cluster's disks yet"));
        }
        let outage = outage(&snapshot.survey.view, nodes)?;
        Ok(Assessment::new(snapshot, outage))
    }

    /// The impact if no S3 request could be served.
    fn service_impact(&self, nodes: &NodeLoss, outage: &[Power]) -> Option<Impact> {
        let backend = self.backend.name();
        let is_embedded = self.backend == Backend::Embedded;
        let own_node = nodes.node(&host(&self.own_address));
        let is_own_store = |impact: &&Impact| impact.kind() == Kind::Quorum && impact.id == backend;
        let store_outcome = nodes.earlier.iter().find(is_own_store).map(Impact::outcome);
        let (outcome, reason) = match own_node.filter(|node| is_embedded && node.is_off()) {
            Some(node) => {
                let outcome = if node.is_lost { Outcome::Lost } else { Outcome::Unavailable };
                (outcome, format!("their metadata is only on {}", node.name))
            }
            None if store_outcome == Some(Outcome::Lost) => {
                (Outcome::Lost, format!("their metadata is in {backend}, which would be lost"))
            }
            None if !nodes.has_quorum(backend) => {
                (Outcome::Unavailable, format!("their metadata is in {backend}, which would have no quorum"))
            }
            None if !outage.contains(&Power::On) => {
                (Outcome::Unavailable, "no node with a disk would be left".to_owned())
            }
            None => return None,
        };
        Some(group_impact("all", outcome, reason))
    }

    async fn data_impacts(&self, Assessment { snapshot, outage, loss }: &Assessment) -> Vec<Impact> {
        let Survey { view, model, damage, .. } = &snapshot.survey;
        if !model.is_counted(&snapshot.census) {
            return vec![group_impact("some", Outcome::Unknown, UNCOUNTED)];
        }
        let mut impacts = Vec::new();
        if let Some(disk) = damage.uncounted_disks.iter().find(|disk| outage[**disk] == Power::On) {
            let reason = format!("disk {} has too many damaged blocks to count; replace it", view.ids[*disk]);
            impacts.push(group_impact("some", Outcome::Unknown, reason));
        }
        if loss.unreadable_bytes > 0 || model.may_hide_blocks(outage) {
            match snapshot.buckets(&self.blocks, &self.store).await {
                Ok(buckets) => impacts.extend(buckets.impacts(model, outage)),
                Err(error) => impacts.extend(estimated_impact(*loss, &error.to_string())),
            }
        }
        impacts
    }

    /// The impact if uploads would be refused, unless they are refused with all nodes on too.
    fn upload_impact(&self, Assessment { snapshot, outage, loss }: &Assessment) -> Option<Impact> {
        let Survey { view, model, .. } = &snapshot.survey;
        let is_off = |disk: usize| outage[disk] != Power::On;
        let during = |disk, condition| if is_off(disk) { Condition::Off } else { condition };
        let rejection = self.blocks.check_uploads(view, UPLOAD_BYTES, during).err()?;
        let afterwards = |disk: usize, condition| {
            let returns = is_off(disk) && !model.disks[disk].responds();
            if returns { Condition::Ready { free_bytes: u64::MAX } } else { condition }
        };
        self.blocks.check_uploads(view, UPLOAD_BYTES, afterwards).ok()?;
        let reason = match rejection {
            Rejection::Full => "too few of the other nodes have free space".to_owned(),
            Rejection::Unavailable { available, needed } => {
                format!("they need {needed} nodes or disks, and would have {available}")
            }
        };
        let mut impact = Impact::new(Kind::Objects, Outcome::Unavailable, "uploads", reason);
        // Like `SetMaintenance`, which asks only that objects stay readable.
        impact.is_expected = !loss.affects_new_data;
        Some(impact)
    }
}

#[tonic::async_trait]
impl Checker for Checks {
    async fn predict(&self, nodes: &NodeLoss) -> Result<Vec<Impact>, Status> {
        if self.blocks.disks().cluster().has_no_disks() {
            // The readable objects are all in the metadata store, so no disk limits the service.
            return Ok(Vec::from_iter(self.service_impact(nodes, &[Power::On])));
        }
        let mut assessment = self.assess(nodes, SNAPSHOT_AGE_MAX).await?;
        // An upload since the snapshot would change the answer.
        if assessment.loss.affects_new_data && assessment.loss.unreadable_bytes == 0 {
            assessment = self.assess(nodes, Duration::ZERO).await?;
        }
        let mut impacts = Vec::from_iter(self.service_impact(nodes, &assessment.outage));
        if impacts.is_empty() {
            impacts = self.data_impacts(&assessment).await;
            impacts.extend(self.upload_impact(&assessment));
        } else if assessment.loss.lost_bytes > 0 {
            impacts.extend(self.data_impacts(&assessment).await);
        }
        let view = &assessment.snapshot.survey.view;
        // `SetMaintenance` accepts that the only node cannot keep its objects available.
        let is_only_node = |disk: &usize| view.topology.counts_only(&view.disks_at(view.address_of(*disk)));
        let is_off =
            |disk: usize| assessment.outage[disk] == Power::Off || view.maintenance.contains(&view.ids[disk]);
        if (0..view.ids.len()).find(is_only_node).is_some_and(is_off) {
            for impact in &mut impacts {
                impact.is_expected = true;
            }
        }
        Ok(impacts)
    }

    async fn problems(&self) -> Result<Vec<ResourceProblem>, Status> {
        let Some(projects) = &self.projects else { return Ok(Vec::new()) };
        let result = file_keys::suspended(&self.store, projects).await;
        result.map_err(|error| Status::unavailable(chain(&error).to_string()))
    }

    async fn public_ports(&self) -> Result<Vec<PublicPort>, Status> {
        Ok(self.ports.iter().map(|address| PublicPort::new(*address, "S3", "")).collect())
    }
}

/// The placement model's answer for one outage.
struct Assessment {
    snapshot: Arc<Snapshot>,
    outage: Vec<Power>,
    loss: Loss,
}

impl Assessment {
    fn new(snapshot: Arc<Snapshot>, outage: Vec<Power>) -> Self {
        let loss = snapshot.survey.model.outage_loss(&snapshot.census, &outage);
        Self { snapshot, outage, loss }
    }
}

/// Returns the power of each disk. A process outside the cloud's nodes keeps running.
fn outage(view: &View, nodes: &NodeLoss) -> Result<Vec<Power>, Status> {
    let hosts: Vec<_> = (0..view.ids.len()).map(|disk| host(view.address_of(disk))).collect();
    let has_disks = |node: &Node| hosts.contains(&node.name) || hosts.contains(&node.address);
    // `registry.address` may be another name for a node.
    let is_alias = |host: &&String| nodes.node(host).is_none() && host.parse::<IpAddr>().is_err();
    if let Some(host) = hosts.iter().find(is_alias)
        && let Some(node) = nodes.nodes.iter().find(|node| node.is_off() && !has_disks(node))
    {
        return Err(Status::failed_precondition(format!(
            "the disks at {host} may be on {}; use the node's IP address in registry.address",
            node.name
        )));
    }
    let power = |host: &String| match nodes.node(host) {
        Some(node) if node.is_lost => Power::Lost,
        Some(node) if node.is_absent => Power::Off,
        _ => Power::On,
    };
    Ok(hosts.iter().map(power).collect())
}

/// The host name or IP address in a process's URL.
fn host(address: &str) -> String {
    let uri: Uri = address.parse().unwrap_or_default();
    uri.host().unwrap_or(address).trim_matches(['[', ']']).to_owned()
}

/// An impact on `all` or `some` objects. PlasmaVMC finds it by its reference.
fn group_impact(scope: &str, outcome: Outcome, reason: impl Into<String>) -> Impact {
    let mut impact = Impact::new(Kind::Objects, outcome, format!("{scope} objects"), reason);
    impact.references.push(format!("objects/{scope}"));
    impact
}

/// The upper bound that the disks' totals give, for objects that could not be listed because of `cause`.
fn estimated_impact(loss: Loss, cause: &str) -> Option<Impact> {
    let outcome = if loss.lost_bytes > 0 { Outcome::Lost } else { Outcome::Unavailable };
    let size_mib = loss.unreadable_bytes.div_ceil(1 << 20);
    let reason = format!("up to {size_mib} MiB would have too few shards or copies; {cause}");
    (size_mib > 0).then(|| group_impact("some", outcome, reason))
}

#[cfg(test)]
mod tests;
