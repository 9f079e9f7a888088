//! Probes one process: a health check and, for FlareDB and ChainFire, the member's view of its cluster.

use std::time::Duration;

use chainfire_proto::etcdserverpb;
use flaredb_proto::v1::{RegionStatus, StatusRequest, cluster_client::ClusterClient};
use photon_runtime::health::PROCESS_METADATA;
use tonic::{Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_client::HealthClient,
};

use super::{Health, ProcessRow, report::Report};
use crate::connect::{AuthChannel, Credentials, request};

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
    /// The client endpoints of the cluster's members.
    pub(super) members: Vec<String>,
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
pub(super) async fn probe_process(
    credentials: &Credentials,
    kind: Kind,
    endpoint: &str,
    timeout: Duration,
) -> ProbeResult {
    let caller = match credentials.channel(endpoint) {
        Ok(caller) => caller,
        Err(error) => return ProbeResult { report: None, serving: Err(error.to_string()), cluster: None },
    };
    let health = check(caller.clone(), timeout).await.map_err(|status| credentials.explain(&status));
    let cluster = match (&health, kind) {
        (Ok(_), Kind::FlareDb) => Some(flaredb(caller, timeout).await),
        (Ok(_), Kind::ChainFire) => Some(chainfire(caller, timeout).await),
        _ => None,
    };
    let report = health.as_ref().ok().and_then(report);
    let serving = health.map(|response| response.get_ref().status() == ServingStatus::Serving);
    ProbeResult {
        report,
        serving,
        cluster: cluster.map(|view| view.map_err(|status| credentials.explain(&status))),
    }
}

async fn check(caller: AuthChannel, timeout: Duration) -> Result<Response<HealthCheckResponse>, Status> {
    HealthClient::new(caller).check(request(HealthCheckRequest::default(), timeout)).await
}

async fn flaredb(caller: AuthChannel, timeout: Duration) -> Result<ClusterView, Status> {
    let status = ClusterClient::new(caller).status(request(StatusRequest {}, timeout)).await?.into_inner();
    // There is one region; with several, the first is the one that knows the cluster's members.
    Ok(status.regions.into_iter().next().map(view_from_region).unwrap_or_default())
}

fn view_from_region(region: RegionStatus) -> ClusterView {
    ClusterView {
        role: region.role,
        applied: region.applied_index,
        committed: region.committed_index,
        members: region.members.into_iter().map(|member| member.endpoint).collect(),
    }
}

async fn chainfire(caller: AuthChannel, timeout: Duration) -> Result<ClusterView, Status> {
    let mut maintenance = etcdserverpb::maintenance_client::MaintenanceClient::new(caller.clone());
    let status = maintenance.status(request(etcdserverpb::StatusRequest {}, timeout)).await?.into_inner();
    // A local read is sufficient, and works without a leader.
    let list = etcdserverpb::MemberListRequest { linearizable: false };
    let mut cluster = etcdserverpb::cluster_client::ClusterClient::new(caller);
    let members = cluster.member_list(request(list, timeout)).await?.into_inner().members;
    Ok(ClusterView {
        role: role_in_chainfire(&status).to_owned(),
        applied: status.raft_applied_index,
        committed: status.raft_index,
        members: members.into_iter().flat_map(|member| member.client_ur_ls).collect(),
    })
}

/// Returns a ChainFire member's Raft role, according to its own status.
pub(crate) fn role_in_chainfire(status: &etcdserverpb::StatusResponse) -> &'static str {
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
        self.cluster_view().into_iter().flat_map(|view| &view.members).map(String::as_str)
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
