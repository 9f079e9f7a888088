//! Keeps members in step with their ports and groups, and DNS records with their load balancers. The first living node does it.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use metadata_store::Version;
use photon_addresses::dns::Names;
use photon_runtime::{Context, errors::chain};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    cloud::membership,
    editor::{Author, Editor, SyncGuests},
    machines::Machines,
    plan::Plan,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// A long pass is followed by a pause of so many times its length.
const PAUSE_FACTOR: u32 = 4;

#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    pub(crate) node: String,
    pub(crate) plans: watch::Receiver<Arc<Plan>>,
    pub(crate) editor: Editor,
    pub(crate) machines: Machines,
}

impl Reconciler {
    pub(crate) fn start(self, context: &Context) {
        let (publisher, stop) = (self.clone(), context.tasks.shutdown());
        self.editor.cloud.dns.spawn(context, move || publisher.clone().dns_names());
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

    async fn sync_members(&self) {
        let (began, author) =
            (Instant::now(), Author { name: format!("service fiberlb/{}", self.node), is_operator: false });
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
