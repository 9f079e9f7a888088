//! Probes one process: a health check and, for FlareDB and ChainFire, the member's view of its cluster.

use std::collections::BTreeMap;

use chainfire_proto::etcdserverpb;
use flaredb_proto::v1::{RegionStatus, StatusRequest, cluster_client::ClusterClient};
use photon_runtime::health::PROCESS_METADATA;
use tonic::{Code, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_client::HealthClient,
};

use super::{Health, Member, ProcessRow, report::Report};
use crate::problems::prober::{AuthChannel, Prober};

/// The service that a process runs, according to the context or a cluster's member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    ChainFire,
    FlareDb,
    FlashDns,
    LightningStor,
    FiberLb,
    PrismNet,
    PlasmaVmc,
    Join,
}

/// One member's view of its Raft cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterView {
    /// Leader, follower or learner.
    pub(super) role: String,
    /// The member's applied index.
    pub(super) applied: u64,
    /// The highest commit index known to the member.
    pub(super) committed: u64,
    pub(super) members: Vec<Member>,
}

/// The result of probing one process.
#[derive(Debug)]
pub(super) struct ProbeResult {
    /// The process's readiness report.
    pub(super) report: Option<Report>,
    /// Whether the process is serving, or why the health check failed.
    pub(super) serving: Result<bool, String>,
    /// For a cluster member, its view of the cluster or the error from fetching it.
    pub(super) cluster: Option<Result<ClusterView, String>>,
}

/// Fetches a process's health and, for a cluster member, its cluster status.
pub(super) async fn probe_process(prober: &Prober, kind: Kind, endpoint: &str) -> ProbeResult {
    let health = prober.call(endpoint, check).await;
    let cluster = match (&health, kind) {
        (Ok(_), Kind::FlareDb) => prober.call(endpoint, flaredb).await.transpose(),
        (Ok(_), Kind::ChainFire) => Some(prober.call(endpoint, chainfire).await),
        _ => None,
    };
    let report = health.as_ref().ok().and_then(report);
    let serving = health.map(|response| response.get_ref().status() == ServingStatus::Serving);
    ProbeResult { report, serving, cluster }
}

async fn check(caller: AuthChannel) -> Result<Response<HealthCheckResponse>, Status> {
    HealthClient::new(caller).check(HealthCheckRequest::default()).await
}

/// Returns `None` for a project's member, who may not read the cluster's status.
async fn flaredb(caller: AuthChannel) -> Result<Option<ClusterView>, Status> {
    let status = match ClusterClient::new(caller).status(StatusRequest {}).await {
        Err(status) if status.code() == Code::PermissionDenied => return Ok(None),
        response => response?.into_inner(),
    };
    // There is one region; with several, the first is the one that knows the cluster's members.
    Ok(Some(status.regions.into_iter().next().map(view_from_region).unwrap_or_default()))
}

fn view_from_region(region: RegionStatus) -> ClusterView {
    ClusterView {
        role: region.role,
        applied: region.applied_index,
        committed: region.committed_index,
        members: region
            .members
            .into_iter()
            .map(|member| Member { endpoint: member.endpoint, is_voter: member.voter })
            .collect(),
    }
}

async fn chainfire(caller: AuthChannel) -> Result<ClusterView, Status> {
    let mut maintenance = etcdserverpb::maintenance_client::MaintenanceClient::new(caller.clone());
    let status = maintenance.status(etcdserverpb::StatusRequest {}).await?.into_inner();
    // A local read is sufficient, and works without a leader.
    let list = etcdserverpb::MemberListRequest { linearizable: false };
    let mut cluster = etcdserverpb::cluster_client::ClusterClient::new(caller);
    let members = cluster.member_list(list).await?.into_inner().members;
    let to_member = |member: etcdserverpb::Member| Member {
        endpoint: member.client_ur_ls.into_iter().next().unwrap_or_default(),
        is_voter: !member.is_learner,
    };
    Ok(ClusterView {
        role: role_in_chainfire(&status).to_owned(),
        applied: status.raft_applied_index,
        committed: status.raft_index,
        members: members.into_iter().map(to_member).collect(),
    })
}

/// Returns a ChainFire member's Raft role, according to its own status.
pub fn role_in_chainfire(status: &etcdserverpb::StatusResponse) -> &'static str {
    let member_id = status.header.as_ref().map(|header| header.member_id);
    match member_id {
        _ if status.is_learner => "learner",
        Some(member_id) if member_id == status.leader => "leader",
        _ => "follower",
    }
}

fn report(response: &Response<HealthCheckResponse>) -> Option<Report> {
    let bytes = response.metadata().get_bin(PROCESS_METADATA)?.to_bytes().ok()?;
    Report::parse(&bytes)
}

impl ProbeResult {
    fn cluster_view(&self) -> Option<&ClusterView> {
        self.cluster.as_ref()?.as_ref().ok()
    }

    /// Returns the client endpoints of the cluster members that this process reported.
    pub(super) fn members(&self) -> impl Iterator<Item = &str> {
        let members = self.cluster_view().into_iter().flat_map(|view| &view.members);
        members.map(|member| member.endpoint.as_str()).filter(|endpoint| !endpoint.is_empty())
    }

    /// Returns the highest commit index known to this member.
    pub(super) fn committed(&self) -> Option<u64> {
        self.cluster_view().map(|view| view.committed)
    }

    /// Builds the process's row. `committed` is the highest commit index in its cluster.
    pub(super) fn row(&self, kind: Kind, endpoint: &str, committed: Option<u64>) -> ProcessRow {
        let view = self.cluster_view();
        let applied = view.map(|view| view.applied);
        ProcessRow {
            process: self.process(kind),
            endpoint: endpoint.to_owned(),
            role: view.map_or_else(|| default_role(kind).to_owned(), |view| view.role.clone()),
            health: self.health(),
            version: self.report.as_ref().map_or_else(|| "-".to_owned(), |report| report.version.clone()),
            commit: self.report.as_ref().and_then(|report| report.commit.clone()),
            feature_level: self.report.as_ref().map(|report| report.feature_level),
            applied,
            lag: committed.zip(applied).map(|(committed, applied)| committed.saturating_sub(applied)),
            why: self.reason(),
            warnings: self.report.as_ref().map(Report::warnings).unwrap_or_default(),
            ends: None,
            node: None,
            members: view.map(|view| view.members.clone()).unwrap_or_default(),
            unmet: self.report.as_ref().map(Report::unmet).unwrap_or_default(),
            notes: self.notes(),
            refusal: None,
        }
    }

    fn process(&self, kind: Kind) -> String {
        match (&self.report, kind) {
            (Some(report), _) if report.node.is_empty() => report.service.clone(),
            (Some(report), _) => format!("{}/{}", report.service, report.node),
            (None, Kind::ChainFire) => "chainfire".to_owned(),
            (None, Kind::FlareDb) => "flaredb".to_owned(),
            (None, Kind::FlashDns) => "flashdns".to_owned(),
            (None, Kind::LightningStor) => "lightningstor".to_owned(),
            (None, Kind::FiberLb) => "fiberlb".to_owned(),
            (None, Kind::PrismNet) => "prismnet".to_owned(),
            (None, Kind::PlasmaVmc) => "plasmavmc".to_owned(),
            (None, Kind::Join) => "photon-join".to_owned(),
        }
    }

    fn health(&self) -> Health {
        match &self.serving {
            Ok(_) if self.report.as_ref().is_some_and(|report| report.draining) => Health::Draining,
            Ok(true) => Health::Ready,
            Ok(false) => Health::NotReady,
            Err(_) => Health::NoAnswer,
        }
    }

    fn notes(&self) -> BTreeMap<String, String> {
        let mut notes = self.report.as_ref().map(Report::notes).unwrap_or_default();
        if let Some(Err(error)) = &self.cluster {
            notes.insert("the cluster's status".to_owned(), error.clone());
        }
        notes
    }

    fn reason(&self) -> String {
        let health_reason = match &self.serving {
            Err(error) => error.clone(),
            Ok(_) => self.report.as_ref().map(Report::summary).unwrap_or_default(),
        };
        let cluster_error = self.cluster.as_ref().and_then(|response| response.as_ref().err());
        let cluster_error = cluster_error.map(|error| format!("the cluster's status: {error}"));
        [Some(health_reason), cluster_error]
            .into_iter()
            .flatten()
            .filter(|reason| !reason.is_empty())
            .collect::<Vec<_>>()
            .join("; ")
    }
}

/// The role to show for a process that has no Raft role or did not report one.
fn default_role(kind: Kind) -> &'static str {
    match kind {
        Kind::ChainFire => "coordination",
        Kind::FlareDb => "database",
        Kind::FlashDns => "dns",
        Kind::LightningStor => "object storage",
        Kind::FiberLb => "load balancing",
        Kind::PrismNet => "networks",
        Kind::PlasmaVmc => "virtual machines",
        Kind::Join => "certificates",
    }
}
