//! Reconciles members with their ports, groups and host names, and DNS records with their load balancers.
//! Only the first live node by name does this.

mod isolation;

use std::{
    collections::BTreeSet,
    future::pending,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use futures::stream::{FuturesUnordered, StreamExt as _};
use metadata_store::Version;
use photon_addresses::dns::Names;
use photon_projects::Projects;
use photon_runtime::{BoxError, Context, aligned_interval, errors::chain, next_tick};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use uuid::Uuid;

use crate::{
    cloud::membership,
    desired_state::{DesiredPool, DesiredState},
    editor::{Author, Editor, SyncGuests, SyncHost},
    metadata::networks::HostRecord,
    nodes::NodeCache,
    plan::Plan,
    resolver,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// After a slow pass, sleep for this multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
/// Concurrent DNS lookups per project.
const LOOKUPS_MAX: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    pub(crate) node: String,
    pub(crate) plans: watch::Receiver<Arc<Plan>>,
    pub(crate) editor: Editor,
    pub(crate) projects: Projects,
    pub(crate) nodes: NodeCache,
}

impl Reconciler {
    pub(crate) fn start(self, context: &Context) {
        self.start_isolation(context);
        let publisher = self.clone();
        let shutdown = context.tasks.shutdown();
        self.editor.cloud.dns.spawn(context, move || publisher.clone().dns_names());
        let reconciler = self.clone();
        let hosts_shutdown = shutdown.clone();
        context.tasks.spawn("host name member sync", async move {
            hosts_shutdown.run_until_cancelled(reconciler.sync_hosts()).await;
        });
        context.tasks.spawn("network member sync", async move {
            while self.editor.cloud.has_networks()
                && shutdown.run_until_cancelled(self.sync_members()).await.is_some()
            {}
        });
    }

    /// Whether this node is the first live node by name.
    async fn is_leader(&self) -> bool {
        self.nodes.first_living().await.is_ok_and(|first| first.as_ref() == Some(&self.node))
    }

    /// Returns the plan and the live nodes' public addresses, if this node is the leader and its plan is
    /// current.
    async fn leader_state(&self) -> Option<(Arc<Plan>, Vec<IpAddr>)> {
        if !self.is_leader().await {
            return None;
        }
        let live_nodes = self.nodes.living().await.ok()?;
        let plan = Arc::clone(&self.plans.borrow());
        let is_current =
            plan.version > Version::ABSENT && live_nodes.values().all(|node| node.version <= plan.version);
        is_current.then(|| (plan, live_nodes.values().filter_map(|node| node.public_address).collect()))
    }

    async fn dns_names(self) -> Option<Names> {
        let (plan, mut nodes) = self.leader_state().await?;
        let mut names = Names::new();
        if nodes.is_empty() {
            nodes.push(Ipv4Addr::LOCALHOST.into());
        }
        for balancer in plan.source.balancers.values().filter(|balancer| !balancer.dns_name.is_empty()) {
            let addresses = balancer.client_address().map_or_else(|| nodes.clone(), |address| vec![address]);
            names.entry(balancer.dns_name.clone()).or_default().extend(addresses);
        }
        Some(names)
    }

    /// Waits until the plan has something that `needs_work` selects.
    async fn until_needed(&self, needs_work: fn(&DesiredState) -> bool) {
        let mut plans = self.plans.clone();
        loop {
            let plan = Arc::clone(&plans.borrow_and_update());
            if needs_work(&plan.source) {
                return;
            }
            drop(plan);
            if plans.changed().await.is_err() {
                pending::<()>().await;
            }
        }
    }

    fn author(&self) -> Author {
        Author { name: format!("service fiberlb/{}", self.node), is_operator: false }
    }

    /// Each project has its own pass, so that its slow name servers delay no other project.
    async fn sync_hosts(&self) {
        let mut ticks = aligned_interval(RESOLVE_INTERVAL);
        let mut passes = FuturesUnordered::new();
        let mut running = BTreeSet::<String>::new();
        loop {
            let next_pass = async {
                self.until_needed(has_host_names).await;
                ticks.tick().await
            };
            tokio::select! {
                Some(project) = passes.next() => {
                    running.remove::<String>(&project);
                    continue;
                }
                _ = next_pass => {}
            }
            let (plan, _) = self.leader_state().await.unwrap_or_default();
            for project in plan.tenants.keys() {
                if running.insert(project.clone()) {
                    passes.push(self.sync_project_hosts(Arc::clone(&plan), project.clone()));
                }
            }
        }
    }

    /// Resolves the host names of one project's pools. Returns `project`, so that the caller knows which pass
    /// finished.
    async fn sync_project_hosts(&self, plan: Arc<Plan>, project: String) -> String {
        let mut lookups = FuturesUnordered::new();
        for (id, pool) in &plan.source.pools {
            let Some(record) = &pool.record else { continue };
            let owner = plan.source.project_of(record.balancer);
            if owner != project {
                continue;
            }
            for host in &record.hosts {
                if lookups.len() == LOOKUPS_MAX {
                    lookups.next().await;
                }
                lookups.push(async move {
                    if let Err(error) = self.sync_host(owner, *id, pool, host).await {
                        let error = chain(error.as_ref());
                        tracing::warn!(pool = %id, host = host.name, %error, "could not update the members of a host name");
                    }
                });
            }
        }
        while lookups.next().await.is_some() {}
        project
    }

    /// Updates a pool's members from one host name's addresses. A failed lookup changes nothing.
    async fn sync_host(
        &self,
        project: &str,
        id: Uuid,
        pool: &DesiredPool,
        host: &HostRecord,
    ) -> Result<(), BoxError> {
        let addresses = resolver::resolve(project, host).await?;
        let has_stale = pool
            .members
            .iter()
            .any(|(address, member)| host.owns(*address, member) && !addresses.contains(address));
        if !has_stale && addresses.iter().all(|address| pool.members.contains_key(address)) {
            return Ok(());
        }
        let (rejection, _) =
            self.editor.edit(project, &self.author(), &SyncHost { pool: id, host, addresses }).await?;
        rejection.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    async fn sync_members(&self) {
        self.until_needed(follows_ports).await;
        let started_at = Instant::now();
        let author = self.author();
        let (plan, _) = self.leader_state().await.unwrap_or_default();
        for (id, pool) in &plan.source.pools {
            let Some(record) = &pool.record else { continue };
            let project = plan.source.project_of(record.balancer);
            match membership::changes(&self.editor.cloud, project, &record.groups, &pool.members).await {
                Ok(changes) if changes.is_empty() => {}
                Ok(_changes) => {
                    if let Err(error) = self.editor.edit(project, &author, &SyncGuests(*id)).await {
                        tracing::warn!(pool = %id, error = %chain(&error), "could not update the members of a pool");
                    }
                }
                Err(status) => {
                    tracing::debug!(pool = %id, error = status.message(), "could not query PrismNET; leaving the members unchanged")
                }
            }
        }
        drop(plan);
        pause(INTERVAL, started_at).await;
    }
}

fn has_host_names(state: &DesiredState) -> bool {
    state.pools.values().filter_map(|pool| pool.record.as_ref()).any(|record| !record.hosts.is_empty())
}

/// Whether any pool follows an instance group or has a member that follows a port.
fn follows_ports(state: &DesiredState) -> bool {
    state.pools.values().any(|pool| {
        let has_groups = pool.record.as_ref().is_some_and(|record| !record.groups.is_empty());
        let mut guests = pool.members.values().filter_map(|member| member.guest);
        has_groups || guests.any(|guest| guest.port.is_some())
    })
}

/// Waits for the next tick of `interval`, or longer if the pass that began at `started_at` was slow.
async fn pause(interval: Duration, started_at: Instant) {
    let earliest = Instant::now() + started_at.elapsed() * PAUSE_FACTOR;
    sleep_until(next_tick(interval).deadline().max(earliest)).await;
}
