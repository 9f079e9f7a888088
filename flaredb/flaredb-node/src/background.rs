//! A node's background tasks and shutdown.

use std::sync::Arc;

use photon_runtime::{Context, Shutdown};
use tokio_util::sync::CancellationToken;

use crate::{
    audit::{self, Schedule},
    bootstrap,
    config::ClusterConfig,
    damage_notice, formats, freshness,
    host::{Host, Hosted},
    peers::dial,
    quarantine,
    scrub::Scrubber,
    space::Watcher,
};

/// A node and one of its regions, whose background tasks are to be started.
#[derive(Debug)]
pub struct BackgroundTasks<'a> {
    /// The node.
    pub host: &'a Host,
    /// The region.
    pub hosted: &'a Arc<Hosted>,
    /// The process.
    pub context: &'a Context,
    /// Ends what is open when the replica is quarantined.
    pub serving: &'a CancellationToken,
}

impl BackgroundTasks<'_> {
    /// Starts what every region needs: the watch over the disk, contact with the leader, the forming of the cluster, the
    /// state's format, the quarantine, and the end.
    pub fn start(&self, cluster: &ClusterConfig) {
        let (host, hosted, context) = (self.host, self.hosted, self.context);
        let (group, stop) = (&hosted.group, context.tasks.shutdown());
        let space = Watcher {
            disk: Arc::clone(&host.disk),
            room: Arc::clone(&host.room),
            space: host.raft.space().clone(),
            group: group.clone(),
            state: hosted.state.clone(),
            metrics: host.metrics.clone(),
            ready: context.health.condition("space"),
        };
        context.tasks.spawn_critical("space", until(stop.clone(), space.watch()));
        let contact =
            freshness::keep(group.clone(), Arc::clone(&hosted.hub), context.health.condition("raft"));
        context.tasks.spawn_critical("raft contact", until(stop.clone(), contact));
        let form = bootstrap::form(group, cluster);
        context.tasks.spawn("forming", until(stop.clone(), form));
        let formats = formats::keep(Arc::clone(hosted), dial(context.tls.as_ref()));
        context.tasks.spawn("formats", until(stop.clone(), formats));
        let notice = damage_notice::maintain(
            Arc::clone(&host.quarantine),
            group.clone(),
            host.metrics.clone(),
            context.health.condition("damage"),
        );
        context.tasks.spawn("damage notice", until(stop.clone(), notice));
        let enforce = quarantine::enforce(
            Arc::clone(&host.quarantine),
            group.clone(),
            host.metrics.clone(),
            context.health.condition("replica"),
            self.serving.clone(),
        );
        let enforce = async move { stop.run_until_cancelled(enforce).await.unwrap_or(Ok(())) };
        context.tasks.spawn_critical("quarantine", enforce);
        let left =
            leave(Arc::clone(hosted), host.raft.clone(), Arc::clone(&host.room), context.shutdown.clone());
        context.tasks.spawn("raft", left);
    }

    /// Starts the audits and the scrub.
    pub fn audit(&self, schedule: Schedule) {
        let (hosted, tasks) = (self.hosted, &self.context.tasks);
        let work = Arc::clone(&hosted.auditor).work();
        tasks.spawn_critical("audit", until(tasks.shutdown(), work));
        let scrubber = Scrubber {
            engine: self.host.engine.clone(),
            raft: self.host.raft.clone(),
            quarantine: Arc::clone(&self.host.quarantine),
        };
        tasks.spawn_critical("scrub", until(tasks.shutdown(), scrubber.run(schedule)));
        let lead = audit::lead(Arc::clone(hosted), dial(self.context.tls.as_ref()), schedule);
        tasks.spawn_critical("audit lead", until(tasks.shutdown(), lead));
    }
}

/// Hands leadership over when the process begins to end, so that nobody waits for an election, and stops the Raft host
/// when nothing is in flight any more.
async fn leave(
    hosted: Arc<Hosted>,
    raft: flaredb_raft::Node,
    room: Arc<crate::space::FreeSpace>,
    shutdown: Shutdown,
) {
    shutdown.draining().cancelled().await;
    if hosted.group.leads()
        && hosted.group.has_followers()
        && let Err(error) = hosted.group.transfer_leader(None).await
    {
        tracing::info!(region = hosted.id, %error, "leadership was not handed over");
    }
    shutdown.stopping().cancelled().await;
    room.end();
    raft.shutdown().await;
}

/// Polls `work` until it ends or is to stop.
pub async fn until(stop: CancellationToken, work: impl Future<Output = ()>) {
    stop.run_until_cancelled_owned(work).await;
}
