//! Reconciles members with their ports, groups and host names, and DNS records with their load balancers.
//! Only the first live node by name does this.

mod guests;
mod isolation;
mod moves;
mod names;

use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};

use futures::stream::{FuturesUnordered, StreamExt as _};
use metadata_store::Version;
use photon_projects::Projects;
use photon_runtime::{BoxError, Context, aligned_interval, errors::chain, next_tick};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use uuid::Uuid;

use crate::{
    desired_state::DesiredPool,
    editor::{Author, Editor, SyncHost},
    metadata::networks::HostRecord,
    nodes::NodeCache,
    plan::{Plan, Property},
    resolver,
    status::NodeRecords,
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
    /// The revision up to which the latest plan is complete.
    pub(crate) progress: watch::Receiver<Version>,
    pub(crate) editor: Editor,
    pub(crate) projects: Projects,
    pub(crate) nodes: NodeCache,
}

impl Reconciler {
    pub(crate) fn start(self, context: &Context) {
        self.start_isolation(context);
        self.start_names(context);
        context.spawn_watcher("previous addresses", self.clone().release_previous_addresses());
        context.spawn_watcher("address pool moves", self.clone().finish_moves());
        let shutdown = context.tasks.shutdown();
        let reconciler = self.clone();
        let hosts_shutdown = shutdown.clone();
        context.tasks.spawn("host name member sync", async move {
            hosts_shutdown.run_until_cancelled(reconciler.sync_hosts()).await;
        });
        context.tasks.spawn("network member sync", async move {
            shutdown.run_until_cancelled(self.sync_guests()).await;
        });
    }

    /// Whether this node is the first live node by name.
    async fn is_leader(&self) -> bool {
        self.nodes.first_living().await.is_ok_and(|first| first.as_ref() == Some(&self.node))
    }

    /// Returns the plan and the live nodes, if this node is the leader and its plan is current.
    async fn leader_state(&self) -> Option<(Arc<Plan>, NodeRecords)> {
        if !self.is_leader().await {
            return None;
        }
        let live_nodes = self.nodes.living().await.ok()?;
        let progress = *self.progress.borrow();
        let plan = Arc::clone(&self.plans.borrow());
        let is_current =
            progress > Version::ABSENT && live_nodes.values().all(|node| node.version <= progress);
        is_current.then_some((plan, live_nodes))
    }

    /// Waits until the plan has something that `needs_work` selects.
    async fn until_needed(&self, needs_work: fn(&Plan) -> bool) {
        let mut plans = self.plans.clone();
        loop {
            let plan = Arc::clone(&plans.borrow_and_update());
            if needs_work(&plan) {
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
                self.until_needed(|plan| plan.index.has(Property::ResolvesHosts)).await;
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
        for (id, pool) in plan.pools_with(Property::ResolvesHosts) {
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
}

/// Waits for the next tick of `interval`, or longer if the pass that began at `started_at` was slow.
async fn pause(interval: Duration, started_at: Instant) {
    let earliest = Instant::now() + started_at.elapsed() * PAUSE_FACTOR;
    sleep_until(next_tick(interval).deadline().max(earliest)).await;
}
