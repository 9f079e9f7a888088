//! Keeps members in step with their ports, groups and host names, and DNS records with their load balancers. The first living node does it.

mod isolation;

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use futures::stream::{FuturesUnordered, StreamExt as _};
use metadata_store::Version;
use photon_addresses::dns::Names;
use photon_projects::Projects;
use photon_runtime::{BoxError, Context, errors::chain};
use tokio::{
    sync::watch,
    time::{Instant, interval, sleep},
};
use uuid::Uuid;

use crate::{
    cloud::membership,
    desired_state::DesiredPool,
    editor::{Author, Editor, SyncGuests, SyncHost},
    machines::Machines,
    metadata::networks::HostRecord,
    plan::Plan,
    resolver,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// A long pass is followed by a pause of so many times its length.
const PAUSE_FACTOR: u32 = 4;
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
/// Per project.
const LOOKUPS_MAX: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    pub(crate) node: String,
    pub(crate) plans: watch::Receiver<Arc<Plan>>,
    pub(crate) editor: Editor,
    pub(crate) projects: Projects,
    pub(crate) machines: Machines,
}

impl Reconciler {
    pub(crate) fn start(self, context: &Context) {
        self.start_isolation(context);
        let (publisher, stop) = (self.clone(), context.tasks.shutdown());
        self.editor.cloud.dns.spawn(context, move || publisher.clone().dns_names());
        let (hosts, stopping) = (self.clone(), stop.clone());
        context.tasks.spawn("members by host name", async move {
            stopping.run_until_cancelled(hosts.sync_hosts()).await;
        });
        context.tasks.spawn("members in networks", async move {
            while self.editor.cloud.has_networks()
                && stop.run_until_cancelled(self.sync_members()).await.is_some()
            {}
        });
    }

    /// The plan and the addresses of the living nodes, if this one is in charge and up to date.
    async fn lead(&self) -> Option<(Arc<Plan>, Vec<IpAddr>)> {
        let living = self.machines.living().await.ok()?;
        let plan = Arc::clone(&self.plans.borrow());
        let is_current =
            plan.version > Version::ABSENT && living.values().all(|node| node.version <= plan.version);
        (is_current && living.keys().next() == Some(&self.node))
            .then(|| (plan, living.values().filter_map(|node| node.public_address).collect()))
    }

    async fn dns_names(self) -> Option<Names> {
        let ((plan, mut nodes), mut names) = (self.lead().await?, Names::new());
        if nodes.is_empty() {
            nodes.push(Ipv4Addr::LOCALHOST.into());
        }
        for balancer in plan.source.balancers.values().filter(|balancer| !balancer.dns_name.is_empty()) {
            names
                .entry(balancer.dns_name.clone())
                .or_default()
                .extend(balancer.client_address().map_or_else(|| nodes.clone(), |address| vec![address]));
        }
        Some(names)
    }

    fn author(&self) -> Author {
        Author { name: format!("service fiberlb/{}", self.node), is_operator: false }
    }

    /// Each project has its own pass, so that its slow name servers delay no other project.
    async fn sync_hosts(&self) {
        let mut ticks = interval(RESOLVE_INTERVAL);
        let mut passes = FuturesUnordered::new();
        let mut running = BTreeSet::<String>::new();
        loop {
            tokio::select! {
                Some(project) = passes.next() => {
                    running.remove::<String>(&project);
                    continue;
                }
                _ = ticks.tick() => {}
            }
            let (plan, _) = self.lead().await.unwrap_or_default();
            for project in plan.tenants.keys() {
                if running.insert(project.clone()) {
                    passes.push(self.sync_project_hosts(Arc::clone(&plan), project.clone()));
                }
            }
        }
    }

    /// Returns `project`.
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

    /// A failed lookup changes nothing.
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
        let (refusal, _) =
            self.editor.edit(project, &self.author(), &SyncHost { pool: id, host, addresses }).await?;
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    async fn sync_members(&self) {
        let (began, author) = (Instant::now(), self.author());
        let (plan, _) = self.lead().await.unwrap_or_default();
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
                    tracing::debug!(pool = %id, error = status.message(), "members stay as they are")
                }
            }
        }
        drop(plan);
        sleep(INTERVAL.max(began.elapsed() * PAUSE_FACTOR)).await;
    }
}
