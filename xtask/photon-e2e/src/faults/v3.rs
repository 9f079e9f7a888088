//! The [`Subject`] implementation for stores with the etcd v3 API. The clients are shared, and each
//! [`Program`] defines how its nodes are started.

mod chainfire;
mod etcd;
mod load;
mod membership;
mod verdict;
mod watch_stream;

use std::{fmt::Debug, process::ExitStatus, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chainfire_client::{Client, ClientConfig};
use chainfire_proto::etcdserverpb::{
    Compare, Member as EtcdMember, MoveLeaderRequest, PutRequest, RangeRequest, RequestOp, StatusRequest,
    StatusResponse, TxnRequest, compare, maintenance_client::MaintenanceClient, request_op,
};
use metadata_store::Backend;
use photon_runtime::errors::chain;
use tonic::transport::{Channel, Endpoint};

pub(super) use self::{chainfire::Chainfire, etcd::Etcd};
use super::{
    cluster::{Cluster, DiskKind, Member, Plan, RunDirs, SLOTS},
    nemesis::{Fault, Nemesis},
    services::MetadataBackend,
    subject::{ReplicaReport, Role, Subject},
    verdict::Verdict,
};

const STATUS_TIMEOUT: Duration = Duration::from_millis(700);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The HTTP/2 keepalive interval, which is also the keepalive timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A server that implements the etcd v3 API.
pub(super) trait Program: Debug + Sized + 'static {
    /// The arguments of `cargo xtask e2e` that select this server.
    const NAME: &'static str;
    /// The supported faults.
    const FAULTS: &'static [Fault];
    /// See [`Subject::ON_DISK_LOG`].
    const ON_DISK_LOG: Option<&'static str>;

    /// See [`Subject::is_clean_exit`].
    fn is_clean_exit(status: ExitStatus) -> bool {
        status.success()
    }

    /// Creates the files shared by all nodes.
    fn new(dirs: &RunDirs) -> Result<Self>;

    /// See [`Subject::prepare`].
    fn prepare(&self, dirs: &RunDirs, node: Member, members: &[Member]) -> Result<Vec<String>>;

    /// The issuer of the services' certificates, or `None` if services are not tested on this server.
    fn plan(&self) -> Option<&Plan>;

    /// See [`Subject::installed_snapshots`].
    fn installed_snapshots(cluster: &Cluster<V3<Self>>, slot: usize) -> Result<Option<u64>>;

    /// The client URL of the node in `slot`.
    fn url(slot: usize) -> String;

    /// The peer URL of the node in `slot`.
    fn peer_url(slot: usize) -> String;

    /// The node ID for a newly added member. `next` is the harness's next unused ID.
    fn new_node_id(member: &EtcdMember, next: u64) -> u64;

    /// Whether `member` is the node with this ID.
    fn is_node(member: &EtcdMember, id: u64) -> bool;
}

/// A store under test with the etcd v3 API.
#[derive(Debug)]
pub(super) struct V3<P> {
    program: P,
    /// One channel per slot, for status requests.
    status_channels: Vec<Channel>,
}

impl<P: Program> Subject for V3<P> {
    type Load = load::Load;

    const NAME: &'static str = P::NAME;
    const FAULTS: &'static [Fault] = P::FAULTS;
    const ON_DISK_LOG: Option<&'static str> = P::ON_DISK_LOG;

    fn is_clean_exit(status: ExitStatus) -> bool {
        P::is_clean_exit(status)
    }

    fn new(dirs: &RunDirs, disks: DiskKind) -> Result<Self> {
        ensure!(disks == DiskKind::Small, "{} is tested with small disks only", P::NAME);
        let status_channels =
            (0..SLOTS).map(|slot| channel::<P>(slot, STATUS_TIMEOUT)).collect::<Result<_>>()?;
        Ok(Self { program: P::new(dirs)?, status_channels })
    }

    fn prepare(&self, dirs: &RunDirs, node: Member, members: &[Member]) -> Result<Vec<String>> {
        self.program.prepare(dirs, node, members)
    }

    fn metadata_backend(&self) -> Option<MetadataBackend> {
        let endpoints = (0..SLOTS).map(P::url).collect();
        let plan = self.program.plan()?.clone();
        Some(MetadataBackend { plan, backend: Backend::Chainfire, endpoints, data_dir: None })
    }

    async fn initialize(_cluster: &Cluster<Self>) -> Result<()> {
        Ok(())
    }

    async fn readiness_problems(&self, slot: usize) -> Result<String> {
        let status = self.status(slot).await?;
        if status.leader == 0 {
            return Ok("no known leader".to_owned());
        }
        if !status.errors.is_empty() {
            return Ok(status.errors.join("; "));
        }
        let read = client(&[P::url(slot)], STATUS_TIMEOUT)?.range(get_request("probe")).await;
        Ok(read.err().map(|error| format!("reads fail: {}", chain(&error))).unwrap_or_default())
    }

    async fn replica_status(&self, slot: usize) -> Result<ReplicaReport> {
        let status = self.status(slot).await?;
        let member_id = status.header.context("a status without a header")?.member_id;
        let role = match status.leader {
            0 => Role::Other,
            leader if leader == member_id => Role::Leader,
            _ => Role::Follower,
        };
        Ok(ReplicaReport {
            role,
            term: status.raft_term,
            last_log_index: status.raft_index,
            purged_index: None,
            committed_index: status.raft_index,
            applied_index: status.raft_applied_index,
        })
    }

    async fn read(_cluster: &Cluster<Self>, slot: usize, timeout: Duration) -> Result<()> {
        client(&[P::url(slot)], timeout)?.range(get_request("probe")).await?;
        Ok(())
    }

    async fn probe_no_space(cluster: &Cluster<Self>, timeout: Duration) -> Option<String> {
        let urls: Vec<_> = cluster.members().into_iter().map(P::url).collect();
        // The key never has this revision, so nothing is written even if there is space.
        match client(&urls, timeout).ok()?.txn(swap("probe", i64::MAX, put("probe", "probe"))).await {
            Err(chainfire_client::Error::NoSpace { message }) => Some(message),
            _ => None,
        }
    }

    async fn clock_ms(_cluster: &Cluster<Self>, _slot: usize) -> Result<Option<u64>> {
        Ok(None)
    }

    async fn installed_snapshots(cluster: &Cluster<Self>, slot: usize) -> Result<Option<u64>> {
        P::installed_snapshots(cluster, slot)
    }

    async fn transfer_leadership(cluster: &Cluster<Self>, slot: usize) -> Result<()> {
        let (leader, _) = cluster.leader().await?;
        let status = cluster.subject().status(slot).await?;
        let target_id = status.header.context("a status without a header")?.member_id;
        let channel = channel::<P>(leader, ADMIN_TIMEOUT)?;
        MaintenanceClient::new(channel).move_leader(MoveLeaderRequest { target_id }).await?;
        Ok(())
    }

    async fn add_learner(cluster: &mut Cluster<Self>, slot: usize) -> Result<u64> {
        membership::add_learner(cluster, slot).await
    }

    async fn promote(cluster: &Cluster<Self>, id: u64) -> Result<()> {
        membership::promote(cluster, id).await
    }

    async fn remove(cluster: &Cluster<Self>, id: u64) -> Result<()> {
        membership::remove(cluster, id).await
    }

    async fn voters(cluster: &Cluster<Self>) -> Result<Vec<u64>> {
        membership::voters(cluster).await
    }

    async fn verify(nemesis: &mut Nemesis<Self>) -> Result<Verdict> {
        verdict::verify(nemesis).await
    }
}

impl<P> V3<P> {
    async fn status(&self, slot: usize) -> Result<StatusResponse> {
        let channel = self.status_channels.get(slot).context("there is no such slot")?.clone();
        let status = MaintenanceClient::new(channel).status(StatusRequest {}).await;
        Ok(status.with_context(|| format!("cannot read the status of slot {slot}"))?.into_inner())
    }
}

/// A lazily connected channel to the node in `slot`.
fn channel<P: Program>(slot: usize, timeout: Duration) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(P::url(slot))?;
    let endpoint = endpoint.timeout(timeout).connect_timeout(CONNECT_TIMEOUT);
    let endpoint =
        endpoint.http2_keep_alive_interval(KEEPALIVE_INTERVAL).keep_alive_timeout(KEEPALIVE_INTERVAL);
    Ok(endpoint.connect_lazy())
}

fn client(urls: &[String], timeout: Duration) -> Result<Client> {
    let config = ClientConfig {
        endpoints: urls.to_vec(),
        request_timeout: timeout,
        connect_timeout: CONNECT_TIMEOUT,
        ..ClientConfig::default()
    };
    Ok(Client::new(config)?)
}

/// A client that uses the endpoints of all slots.
fn cluster_client<P: Program>(timeout: Duration) -> Result<Client> {
    client(&(0..SLOTS).map(P::url).collect::<Vec<_>>(), timeout)
}

fn get_request(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

fn put(key: &str, value: &str) -> RequestOp {
    let put =
        PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestPut(put)) }
}

/// Builds a transaction that runs `operation` if the key is at `mod_revision` (0 for absent), and reads the
/// key otherwise.
fn swap(key: &str, mod_revision: i64, operation: RequestOp) -> TxnRequest {
    let compare = Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key: key.to_owned().into(),
        target_union: Some(compare::TargetUnion::ModRevision(mod_revision)),
        ..Compare::default()
    };
    let read = RequestOp { request: Some(request_op::Request::RequestRange(get_request(key))) };
    TxnRequest { compare: vec![compare], success: vec![operation], failure: vec![read] }
}
