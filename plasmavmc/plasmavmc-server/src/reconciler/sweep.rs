//! Garbage collection. Deletes volume files on request, and finds leftovers of instances that were deleted
//! while this node was down.
//!
//! Nothing is deleted only because the cached records lack it: the store itself must confirm that.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use metadata_store::{MetadataStore as _, Scan, StoreError, Version};
use photon_records::unix_ms;
use photon_runtime::aligned_interval;
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};
use uuid::Uuid;

use super::{backoff::Failure, job::NodeServices};
use crate::{
    deletions,
    editor::ReleaseCpus,
    metadata::{ServiceStore, keys, records::Power},
    plan::Plan,
    replicas::ReleaseTimes,
};

/// Interval between full sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_millis(SWEEP_INTERVAL_MS);
const SWEEP_INTERVAL_MS: u64 = 600 * 1_000;
/// Interval between checks of the trash and for orphans.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// Other nodes finish a dead node's deletion this long after it was requested. A node that is only rebooting
/// returns sooner.
const DELETION_TAKEOVER_DELAY_MS: u64 = 3_600 * 1_000;
/// A cached image is evicted after this many sweeps without use.
const IMAGE_RETENTION_SWEEPS: u32 = 6;

/// The node's garbage collector.
pub(super) struct Sweeper {
    services: Arc<NodeServices>,
    plans: watch::Receiver<Arc<Plan>>,
    /// Passes instances that have local state but are not in the plan to the workers.
    strays: mpsc::Sender<BTreeSet<Uuid>>,
    /// The images used since the last eviction.
    used_images: BTreeSet<Uuid>,
    sweep_count: u32,
    /// Volumes without a record that have already been logged.
    unknown_volumes: BTreeSet<Uuid>,
    /// The plan's version when the store last confirmed that no orphans are reported.
    no_orphans_at: Option<Version>,
}

impl Sweeper {
    pub(super) fn new(
        services: Arc<NodeServices>,
        plans: watch::Receiver<Arc<Plan>>,
        strays: mpsc::Sender<BTreeSet<Uuid>>,
    ) -> Self {
        Self {
            services,
            plans,
            strays,
            used_images: BTreeSet::new(),
            sweep_count: 0,
            unknown_volumes: BTreeSet::new(),
            no_orphans_at: None,
        }
    }

    /// Runs until cancelled.
    pub(super) async fn run(mut self) {
        self.services.editor.store().opened().await;
        drop(self.plans.wait_for(|plan| plan.version > Version::ABSENT).await);
        let mut ticks = interval(SWEEP_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut seen_deletions = BTreeSet::new();
        let mut released = BTreeMap::new();
        let mut reviews = aligned_interval(REVIEW_INTERVAL);
        loop {
            let is_sweep_due = tokio::select! {
                _ = ticks.tick() => true,
                _ = reviews.tick() => {
                    self.review(&mut released).await;
                    false
                }
                changed = self.plans.changed() => match changed {
                    Ok(()) => false,
                    Err(_closed) => return,
                },
            };
            let plan = Arc::clone(&self.plans.borrow_and_update());
            // Handle new deletions immediately, because a deleted volume uses space until its files are
            // removed.
            if is_sweep_due || !plan.deletions.is_subset(&seen_deletions) {
                for id in &plan.deletions {
                    self.log_failure(
                        "volumes",
                        self.services.copies.discard(*id).await.map_err(Failure::from),
                    );
                }
            }
            seen_deletions.clone_from(&plan.deletions);
            if is_sweep_due {
                self.no_orphans_at = None;
                self.log_failure("instances", self.sweep_instances(&plan).await);
                self.log_failure("instances of dead nodes", self.finish_overdue_deletions().await);
                let images = self.sweep_images(&plan).await;
                self.log_failure("images", images);
            }
        }
    }

    /// Processes each pool's trash, releases unused vCPUs and replicas, and checks for orphans.
    async fn review(&mut self, released: &mut BTreeMap<String, ReleaseTimes>) {
        let mut pools = self.services.volumes.pools().available();
        pools.push(String::new());
        for pool in pools {
            let released = released.entry(pool.clone()).or_default();
            let result = self.services.copies.review_trash(&pool, released).await;
            self.log_failure("trash", result.map_err(Failure::from));
        }
        let plan = Arc::clone(&self.plans.borrow());
        self.log_failure("vCPUs", self.release_cpus(&plan).await);
        self.log_failure("incoming guests", self.services.clear_incoming(&plan).await);
        self.log_failure("temporary snapshots", self.services.clear_temporary_snapshots(&plan).await);
        self.log_failure("unneeded replicas", self.services.drop_unneeded_replicas(&plan).await);
        let unknown = self.report_unknown_volumes(&plan).await;
        self.log_failure("unknown volumes", unknown);
    }

    /// Releases the vCPUs of guests that powered themselves off, or were stopped by an older release.
    async fn release_cpus(&self, plan: &Plan) -> Result<(), Failure> {
        let NodeServices { editor, author, node, .. } = &*self.services;
        if !editor.features().is_open() {
            return Ok(());
        }
        for (id, instance) in &plan.instances {
            let record = instance.record();
            if record.power == Power::Off && !record.is_going && editor.hosts().has_reserved_cpus(node, *id) {
                editor.edit(instance.project(), author, &ReleaseCpus { id: *id }).await?;
            }
        }
        Ok(())
    }

    fn log_failure(&self, what: &str, result: Result<(), Failure>) {
        if let Err(Failure { reason, .. }) = result {
            tracing::warn!(
                what,
                why = %reason,
                "garbage collection failed, and will be retried"
            );
        }
    }

    /// Logs each volume that has local files but no record, once. The files are kept because they may still
    /// be needed.
    async fn report_unknown_volumes(&mut self, plan: &Plan) -> Result<(), Failure> {
        let known = plan.volumes.keys().copied().collect();
        // A restore may bring back an old report, and changes the plan's version.
        let is_report_empty = self.no_orphans_at.take() == Some(plan.version);
        let unknown = self.services.copies.report_orphans(&known, is_report_empty).await?;
        self.no_orphans_at = unknown.is_empty().then_some(plan.version);
        for id in unknown.difference(&self.unknown_volumes) {
            tracing::warn!(volume = %id, "a volume has files here, but no record, and their deletion was not requested; see `photon vm orphan list`");
        }
        self.services.metrics.set_unknown_volumes(unknown.len());
        self.unknown_volumes = unknown;
        Ok(())
    }

    /// Requests a worker for each instance that has state on this node but is not in the plan.
    async fn sweep_instances(&self, plan: &Plan) -> Result<(), Failure> {
        let mut strays = self.services.hypervisor.guest_ids().await?;
        strays.extend(self.services.journal.instance_ids()?);
        strays.extend(list_ids(self.services.editor.store(), &keys::guests(&self.services.node)).await?);
        strays.retain(|id| !plan.instances.contains_key(id) && !self.services.templates.is_booting(*id));
        strays.retain(|id| !self.services.hypervisor.is_incoming(*id));
        if !strays.is_empty() {
            // Sending fails only when the process is shutting down.
            drop(self.strays.send(strays).await);
        }
        Ok(())
    }

    /// Evicts cached images that have not been used recently. Backing images of volumes are always kept.
    async fn sweep_images(&mut self, plan: &Plan) -> Result<(), Failure> {
        self.used_images.extend(plan.instances.values().flat_map(|instance| instance.images.keys().copied()));
        self.used_images.extend(plan.templates.values().map(|source| source.template.image));
        self.sweep_count += 1;
        if self.sweep_count.is_multiple_of(IMAGE_RETENTION_SWEEPS) {
            // A volume's directory names its backing image. If that directory is not mounted, any image could
            // be needed.
            for id in plan.volumes.keys() {
                if self.services.volumes.is_lost(*id)? {
                    return Ok(());
                }
            }
            self.services.images.evict_unused(&mem::take(&mut self.used_images)).await?;
        }
        Ok(())
    }

    /// Finishes the overdue deletions of dead nodes. Nodes take turns at this.
    async fn finish_overdue_deletions(&self) -> Result<(), Failure> {
        let NodeServices { editor, networks, author, .. } = &*self.services;
        let hosts = editor.hosts().all().await?;
        let dead_nodes = hosts.iter().filter(|(_, host)| host.is_dead);
        let dead_nodes: Vec<String> = dead_nodes.map(|(node, _)| node.clone()).collect();
        if dead_nodes.is_empty() || !self.has_turn().await? {
            return Ok(());
        }
        for node in &dead_nodes {
            deletions::finish((editor, networks), author, (node, DELETION_TAKEOVER_DELAY_MS)).await?;
        }
        Ok(())
    }

    /// Returns whether it is this node's turn to do the cluster-wide cleanup.
    async fn has_turn(&self) -> Result<bool, StoreError> {
        let nodes = list_names(self.services.editor.store(), keys::NODES).await?;
        Ok(is_turn(&nodes, &self.services.node, unix_ms() / SWEEP_INTERVAL_MS))
    }
}

/// Returns whether round-robin assigns `turn` to the given node. A node that is down misses its turn.
fn is_turn(nodes: &[String], node: &str, turn: u64) -> bool {
    let count = u64::try_from(nodes.len()).unwrap_or(u64::MAX).max(1);
    let index = usize::try_from(turn % count).unwrap_or_default();
    nodes.get(index).is_none_or(|name| name == node)
}

/// Returns the last segment of every key under `prefix`.
async fn list_names(store: &ServiceStore, prefix: &str) -> Result<Vec<String>, StoreError> {
    let scan = Scan { value_bytes_max: Some(0), ..Scan::under(prefix) };
    let mut names = Vec::new();
    let mut records = store.stream(scan);
    while let Some(record) = records.try_next().await? {
        names.push(record.key.rsplit('/').next().unwrap_or_default().to_owned());
    }
    Ok(names)
}

/// Returns the IDs at the end of the keys under `prefix`.
async fn list_ids(store: &ServiceStore, prefix: &str) -> Result<BTreeSet<Uuid>, StoreError> {
    Ok(list_names(store, prefix).await?.iter().filter_map(|name| name.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_take_turns() {
        let nodes = ["a", "b", "c"].map(str::to_owned);
        for node in &nodes {
            assert_eq!((0..6).filter(|turn| is_turn(&nodes, node, *turn)).count(), 2);
        }
        for turn in 0..6 {
            assert_eq!(nodes.iter().filter(|node| is_turn(&nodes, node, turn)).count(), 1);
            assert!(is_turn(&[], "a", turn), "a single node may not have registered yet");
        }
    }
}
