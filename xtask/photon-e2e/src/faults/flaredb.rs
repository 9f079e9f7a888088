//! The [`Subject`] implementation for FlareDB, with its own workload and faults.

mod eventual_cut;
mod foreign_nodes;
pub(super) mod large;
mod load;
mod membership;
pub(super) mod replace;
mod verdict;
mod watch_stream;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use flaredb_client::{ClientConfig, Error, RdbClient, Tls};
use flaredb_proto::v1::{CreateNamespaceRequest, NamespaceMode, StatusResponse};
use metadata_store::Backend;
use photon_runtime::client::ClientTls;

use super::{
    cluster::{Cluster, DiskKind, Member, Plan, RunDirs, SLOTS, url},
    nemesis::{Fault, Nemesis, Proof, fault_name},
    services::MetadataBackend,
    subject::{ReplicaReport, Role, Subject},
    verdict::Verdict,
};

/// The namespace for compare-and-swap writes.
const STRONG: &str = "strong";
/// The namespace for last-write-wins writes.
const EVENTUAL: &str = "eventual";

/// Keeps a short Raft log, so that brief outages require a snapshot, and a long history, so that every
/// revision can be read back.
const SMALL_DISK_CONFIG: &str = "[storage]\nlog_entries_kept = 200\ncheckpoint_interval_ms = 1000\n\
                       history_revisions_max = 10000000\nhistory_age_min_ms = 86400000\naudit_interval_ms = 5000\n";

/// Keeps a short Raft log, so that a new node requires a snapshot. Other settings are the defaults.
const LARGE_DISK_CONFIG: &str = "[storage]\nlog_entries_kept = 100\ncheckpoint_interval_ms = 1000\n";

const STATUS_TIMEOUT: Duration = Duration::from_millis(700);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);
const CLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// FlareDB as the store under test.
#[derive(Debug)]
pub(super) struct Flaredb {
    plan: Plan,
    credentials: ClientTls,
    /// One client per slot, pinned to that slot's node.
    status_clients: Vec<RdbClient>,
}

impl Subject for Flaredb {
    type Load = load::Load;

    const NAME: &'static str = "flaredb";
    const FAULTS: &'static [Fault] = &[
        Fault::KillLeader,
        Fault::KillAny,
        Fault::KillAll,
        Fault::PauseLeader,
        Fault::IsolateLeader,
        Fault::OneWay,
        Fault::Loss,
        Fault::DiskFullOne,
        Fault::DiskFullAll,
        Fault::SyncError,
        Fault::SlowDisk,
        Fault::TornTail,
        Fault::LostTail,
        Fault::Blackout,
        Fault::Clock,
        Fault::RollingRestart,
        Fault::SnapshotCatchUp,
        Fault::ForeignNode,
        Fault::TwinNode,
        Fault::Membership,
        Fault::LaggingLearner,
        Fault::EventualCut,
    ];
    const ON_DISK_LOG: Option<&'static str> = Some("node/state/LOG");

    fn new(dirs: &RunDirs, disks: DiskKind) -> Result<Self> {
        let storage: fn(Member) -> String = match disks {
            DiskKind::Small => |_| SMALL_DISK_CONFIG.to_owned(),
            DiskKind::Large => |_| LARGE_DISK_CONFIG.to_owned(),
            DiskKind::Huge => |_| String::new(),
        };
        let plan = Plan::new(dirs, "flaredb", storage)?;
        let credentials = plan.credentials()?;
        let client = |slot| connect(&credentials, vec![url(slot)], STATUS_TIMEOUT);
        let status_clients = (0..SLOTS).map(client).collect::<Result<_>>()?;
        Ok(Self { plan, credentials, status_clients })
    }

    fn prepare(&self, _dirs: &RunDirs, node: Member, members: &[Member]) -> Result<Vec<String>> {
        self.plan.prepare(node, members)
    }

    fn metadata_backend(&self) -> Option<MetadataBackend> {
        let endpoints = (0..SLOTS).map(url).collect();
        Some(MetadataBackend {
            plan: self.plan.clone(),
            backend: Backend::Flaredb,
            endpoints,
            data_dir: None,
        })
    }

    /// Creates the two namespaces.
    async fn initialize(cluster: &Cluster<Self>) -> Result<()> {
        let namespaces = cluster.admin()?.namespaces();
        for (name, mode) in [(STRONG, NamespaceMode::Strong), (EVENTUAL, NamespaceMode::Eventual)] {
            let request =
                CreateNamespaceRequest { name: name.to_owned(), mode: mode.into(), ..Default::default() };
            namespaces.create(request).await.with_context(|| format!("namespace {name} was not created"))?;
        }
        Ok(())
    }

    async fn readiness_problems(&self, slot: usize) -> Result<String> {
        let status = self.status(slot).await?;
        let failing: Vec<_> = status.conditions.iter().filter(|condition| !condition.ok).collect();
        Ok(if failing.is_empty() { String::new() } else { format!("{failing:?}") })
    }

    async fn replica_status(&self, slot: usize) -> Result<ReplicaReport> {
        let region =
            self.status(slot).await?.regions.into_iter().next().context("a node without a region")?;
        let role = match region.role.as_str() {
            "leader" => Role::Leader,
            "follower" => Role::Follower,
            _ => Role::Other,
        };
        Ok(ReplicaReport {
            role,
            term: region.term,
            last_log_index: region.last_log_index,
            purged_index: Some(region.purged_index),
            committed_index: region.committed_index,
            applied_index: region.applied_index,
        })
    }

    async fn read(cluster: &Cluster<Self>, slot: usize, timeout: Duration) -> Result<()> {
        cluster.client(&[slot], timeout)?.get(STRONG, "probe").await.map(drop).map_err(Into::into)
    }

    async fn probe_no_space(cluster: &Cluster<Self>, timeout: Duration) -> Option<String> {
        let client = cluster.client(&cluster.members(), timeout).ok()?;
        // The key never has this version, so nothing is written even if there is space.
        match client.cas_put(STRONG, "probe", "probe", u64::MAX - 1).await {
            Err(Error::NoSpace { message, .. }) => Some(message),
            _ => None,
        }
    }

    async fn clock_ms(cluster: &Cluster<Self>, slot: usize) -> Result<Option<u64>> {
        Ok(Some(cluster.client(&[slot], CLOCK_TIMEOUT)?.maintenance().examine().await?.clock_ms))
    }

    /// No counter is needed: the leader's purged index proves that a snapshot was sent.
    async fn installed_snapshots(_cluster: &Cluster<Self>, _slot: usize) -> Result<Option<u64>> {
        Ok(None)
    }

    async fn transfer_leadership(cluster: &Cluster<Self>, slot: usize) -> Result<()> {
        cluster.admin()?.cluster().transfer_leader(cluster.id(slot)?).await?;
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
        let members = cluster.admin()?.cluster().members().await.context("cannot list the members")?;
        Ok(members.into_iter().filter(|member| member.voter).map(|member| member.node_id).collect())
    }

    async fn inject(nemesis: &mut Nemesis<Self>, fault: Fault) -> Result<Proof> {
        match fault {
            Fault::ForeignNode => nemesis.foreign_node().await,
            Fault::TwinNode => nemesis.twin_node().await,
            Fault::LaggingLearner => nemesis.lagging_learner().await,
            Fault::EventualCut => nemesis.eventual_cut().await,
            _ => bail!("{} does not implement the fault {}", Self::NAME, fault_name(fault)),
        }
    }

    async fn verify(nemesis: &mut Nemesis<Self>) -> Result<Verdict> {
        verdict::verify(nemesis).await
    }
}

impl Flaredb {
    async fn status(&self, slot: usize) -> Result<StatusResponse> {
        let client = self.status_clients.get(slot).context("there is no such slot")?;
        let status = client.cluster().status().await;
        status.with_context(|| format!("cannot read the status of slot {slot}"))
    }
}

impl Cluster<Flaredb> {
    /// Returns a client that uses only the nodes in `slots`.
    fn client(&self, slots: &[usize], timeout: Duration) -> Result<RdbClient> {
        connect(self.credentials(), slots.iter().map(|&slot| url(slot)).collect(), timeout)
    }

    /// Returns a client for administrative calls, which uses all members.
    fn admin(&self) -> Result<RdbClient> {
        self.client(&self.members(), ADMIN_TIMEOUT)
    }

    /// The operator's credentials.
    fn credentials(&self) -> &ClientTls {
        &self.subject().credentials
    }
}

fn connect(credentials: &ClientTls, endpoints: Vec<String>, timeout: Duration) -> Result<RdbClient> {
    let ca = credentials.ca_pem().context("there is no CA")?.to_vec();
    let config = ClientConfig {
        endpoints,
        tls: Some(Tls { ca, identity: None }),
        token: credentials.token().map(str::to_owned),
        request_timeout: timeout,
        connect_timeout: Duration::from_millis(500),
        ..ClientConfig::default()
    };
    Ok(RdbClient::new(config)?)
}
