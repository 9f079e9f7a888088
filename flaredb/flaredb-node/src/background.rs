//! A node's background tasks and shutdown.

use std::{sync::Arc, time::Duration};

use photon_runtime::{Context, Shutdown};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    audit::{self, Schedule},
    bootstrap,
    config::ClusterConfig,
    damage_notice::DamageNotice,
    formats, freshness,
    host::{Host, Hosted},
    membership, moved_members,
    peers::dial,
    quarantine::Enforcer,
    repair::{peers::Peers, rebuild::Rebuilder},
    scrub::Scrubber,
    space::SpaceMonitor,
    stall::StallMonitor,
};

/// How long a draining leader looks for a healthy voter, before it takes the one with the longest log.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(250);

/// Starts the background tasks of one region on a node.
#[derive(Debug)]
pub struct BackgroundTasks<'a> {
    /// The node.
    pub host: &'a Host,
    /// The region.
    pub hosted: &'a Arc<Hosted>,
    /// The process's runtime context.
    pub context: &'a Context,
    /// Cancelled when the replica is quarantined, to close open streams.
    pub serving: &'a CancellationToken,
}

impl BackgroundTasks<'_> {
    /// Starts the tasks that every region needs: disk space and leader contact monitoring, cluster bootstrap,
    /// promotions, new addresses, format upgrades, quarantine enforcement, repair and graceful shutdown.
    pub fn start(&self, cluster: &ClusterConfig) {
        let host = self.host;
        let hosted = self.hosted;
        let context = self.context;
        let group = &hosted.group;
        let stop = context.tasks.shutdown();
        let space = SpaceMonitor {
            disk: Arc::clone(&host.disk),
            free_space: Arc::clone(&host.room),
            space: host.raft.space().clone(),
            group: group.clone(),
            state: hosted.state.clone(),
            quarantine: Arc::clone(&host.quarantine),
            metrics: host.metrics.clone(),
            ready: context.health.condition("space"),
        };
        context.tasks.spawn_critical("space", until(stop.clone(), space.watch()));
        let contact =
            freshness::monitor(group.clone(), Arc::clone(&hosted.hub), context.health.condition("raft"));
        context.tasks.spawn_critical("raft contact", until(stop.clone(), contact));
        let bootstrap_task = bootstrap::form_cluster(group, cluster);
        context.tasks.spawn("forming", until(stop.clone(), bootstrap_task));
        let promotions = membership::finish_promotions(group.clone());
        context.tasks.spawn_critical("promotions", until(stop.clone(), promotions));
        let moves = moved_members::follow(group.clone(), host.identity.service, context.moves());
        context.tasks.spawn("moves", until(stop.clone(), moves));
        let formats = formats::upgrade_when_supported(Arc::clone(hosted), dial(context.tls.as_ref()));
        context.tasks.spawn("formats", until(stop.clone(), formats));
        let peers = Peers::new(&host.identity, hosted.id, context.tls.clone());
        let stalls = StallMonitor {
            quarantine: Arc::clone(&host.quarantine),
            group: group.clone(),
            free_space: Arc::clone(&host.room),
            peers: peers.clone(),
            notice: context.health.condition("stall"),
        };
        context.tasks.spawn_critical("stalls", until(stop.clone(), stalls.run()));
        self.start_repair(peers.clone());
        let shutdown_task = shut_down_gracefully(
            Arc::clone(hosted),
            host.raft.clone(),
            Arc::clone(&host.room),
            peers,
            context.shutdown.clone(),
        );
        context.tasks.spawn("raft", shutdown_task);
    }

    /// Starts the quarantine's enforcement, the repair, and the notice of past damage.
    fn start_repair(&self, peers: Peers) {
        let Self { host, hosted, context, serving } = *self;
        let tasks = &context.tasks;
        let notice = DamageNotice {
            quarantine: Arc::clone(&host.quarantine),
            group: hosted.group.clone(),
            disk: Arc::clone(&host.disk),
            metrics: host.metrics.clone(),
            notice: context.health.condition("damage"),
        };
        tasks.spawn("damage notice", until(tasks.shutdown(), notice.maintain()));
        let enforcer = Enforcer {
            quarantine: Arc::clone(&host.quarantine),
            group: hosted.group.clone(),
            peers: peers.clone(),
            metrics: host.metrics.clone(),
            ready: context.health.condition("replica"),
            serving: serving.clone(),
        };
        tasks.spawn_critical("quarantine", until(tasks.shutdown(), enforcer.run()));
        let rebuilder = Rebuilder {
            quarantine: Arc::clone(&host.quarantine),
            group: hosted.group.clone(),
            engine: host.engine.clone(),
            raft: host.raft.clone(),
            disk: Arc::clone(&host.disk),
            claim: Arc::clone(&host.claim),
            peers,
        };
        let repair = tasks.shutdown().run_until_cancelled_owned(Box::pin(rebuilder.run()));
        tasks.spawn_critical("repair", async move { repair.await.map_or(Ok(()), Err) });
    }

    /// Starts the audits and the scrub.
    pub fn audit(&self, schedule: Schedule) {
        let hosted = self.hosted;
        let tasks = &self.context.tasks;
        let work = Arc::clone(&hosted.auditor).work();
        tasks.spawn_critical("audit", until(tasks.shutdown(), work));
        let scrubber = Scrubber {
            engine: self.host.engine.clone(),
            raft: self.host.raft.clone(),
            quarantine: Arc::clone(&self.host.quarantine),
        };
        tasks.spawn_critical("scrub", until(tasks.shutdown(), scrubber.run(schedule)));
        let lead = audit::run_audits(Arc::clone(hosted), dial(self.context.tls.as_ref()), schedule);
        tasks.spawn_critical("audit lead", until(tasks.shutdown(), lead));
    }
}

/// Transfers leadership when draining starts, so that clients need not wait for an election. Stops the Raft
/// host once no requests are in flight.
async fn shut_down_gracefully(
    hosted: Arc<Hosted>,
    raft: flaredb_raft::Node,
    free_space: Arc<crate::space::FreeSpace>,
    peers: Peers,
    shutdown: Shutdown,
) {
    shutdown.draining().cancelled().await;
    if hosted.group.leads() && hosted.group.has_followers() {
        let status = hosted.group.status();
        let successor = timeout(SUCCESSOR_TIMEOUT, peers.successor(&status, status.committed_index)).await;
        if let Err(error) = hosted.group.transfer_leader(successor.ok().flatten()).await {
            tracing::info!(region = hosted.id, %error, "leadership transfer failed");
        }
    }
    shutdown.stopping().cancelled().await;
    free_space.end();
    raft.shutdown().await;
}

/// Runs `work` until it completes or `stop` is cancelled.
pub async fn until(stop: CancellationToken, work: impl Future<Output = ()>) {
    stop.run_until_cancelled_owned(work).await;
}
