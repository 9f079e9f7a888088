//! Keeps each history where its instance is.
//!
//! A node hands a history over when the instance has moved away. It also copies the histories of its instances
//! to the nodes of their disk replicas, so that they survive a failover. Merging is idempotent, so every step
//! can be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use metadata_store::Version;
use photon_runtime::next_tick;
use photon_usage::{SAMPLE_INTERVAL, SWEEP_INTERVAL, unix_s};
use plasmavmc_proto::v1::{MergeHistoryRequest, usage_peers_client::UsagePeersClient};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status, transport::Channel};
use uuid::Uuid;

use super::{NodeUsage, peers};
use crate::{
    api::Peers,
    editor::{EditError, Editor},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
    plan::Plan,
};

/// Bounds the rate of passes while the records change.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The time between passes at rest, and before a failed step is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// A failover leaves a gap of at most this long in the history, until the failed node returns.
const COPY_INTERVAL: Duration = Duration::from_secs(300);

pub(super) struct Custodian<'a> {
    usage: &'a NodeUsage,
    editor: &'a Editor,
    peers: &'a Peers,
    /// The histories whose instances are not on this node.
    strays: BTreeMap<Uuid, Stray>,
    /// By instance and replica node.
    copies: BTreeMap<(Uuid, String), ReplicaCopy>,
    /// The connections of the current pass. `None` for a node that has failed in it.
    clients: BTreeMap<String, Option<UsagePeersClient<Channel>>>,
}

#[derive(Debug, Default)]
struct Stray {
    due_at: Option<Instant>,
    /// The instance's node has this node's samples.
    is_handed_over: bool,
    /// The store has confirmed that the instance has no record.
    is_missing: bool,
}

#[derive(Debug, Default)]
struct ReplicaCopy {
    due_at: Option<Instant>,
    sent_at: Option<Instant>,
}

/// Removes a history when its instance's record says that it is being deleted. Runs until cancelled.
pub(super) async fn remove_deleted(usage: &NodeUsage) {
    let mut plans = usage.plans.clone();
    let mut removed = BTreeSet::new();
    while plans.changed().await.is_ok() {
        let plan = usage.plan();
        let deleted = plan.instances.values().filter(|instance| instance.record().is_going);
        let deleted: BTreeSet<Uuid> = deleted.map(|instance| instance.id).collect();
        for id in deleted.difference(&removed) {
            // On failure, a later sweep removes it.
            drop(usage.archive.remove(*id).await);
        }
        removed = deleted;
    }
}

impl<'a> Custodian<'a> {
    pub(super) fn new(usage: &'a NodeUsage, editor: &'a Editor, peers: &'a Peers) -> Self {
        Self {
            usage,
            editor,
            peers,
            strays: BTreeMap::new(),
            copies: BTreeMap::new(),
            clients: BTreeMap::new(),
        }
    }

    /// Runs until cancelled.
    pub(super) async fn run(mut self) {
        let mut plans = self.usage.plans.clone();
        drop(plans.wait_for(|plan| plan.version > Version::ABSENT).await);
        let mut sweep_at = Instant::now() + SWEEP_INTERVAL;
        loop {
            let plan = self.usage.plan();
            self.hand_over_strays(&plan).await;
            self.update_copies(&plan).await;
            self.clients.clear();
            if Instant::now() >= sweep_at {
                sweep_at = Instant::now() + SWEEP_INTERVAL;
                let missing = self.strays.iter().filter(|(_, stray)| stray.is_missing).map(|(id, _)| *id);
                if let Err(error) = self.usage.archive.sweep(missing.collect()).await {
                    tracing::warn!(%error, "could not remove the usage history of deleted instances");
                }
            }
            sleep(PASS_INTERVAL_MIN).await;
            let _changed = timeout_at(next_tick(RETRY_INTERVAL).deadline(), plans.changed()).await;
        }
    }

    async fn hand_over_strays(&mut self, plan: &Plan) {
        // The flusher reports a failing disk.
        let subjects = self.usage.archive.subjects().await.unwrap_or_default();
        let mut previous = mem::take(&mut self.strays);
        for id in subjects.into_iter().filter(|id| !plan.instances.contains_key(id)) {
            let mut stray = previous.remove(&id).unwrap_or_default();
            if is_due(stray.due_at) {
                let result = self.hand_over(id, &mut stray).await;
                stray.due_at = Some(next_attempt(id, &result, SWEEP_INTERVAL));
            }
            self.strays.insert(id, stray);
        }
    }

    async fn hand_over(&mut self, id: Uuid, stray: &mut Stray) -> Result<(), Status> {
        stray.is_missing = false;
        let instance = match self.editor.find::<InstanceRecord>(Kind::Instance, id).await {
            Err(EditError::Missing { .. }) => {
                stray.is_missing = true;
                return Ok(());
            }
            result => result?,
        };
        let owner = &instance.record.machine;
        if owner == self.usage.node_name() {
            return Err(Status::unavailable("this node's plan lacks the instance"));
        }
        let mut has_replica = false;
        for disk in &instance.record.disks {
            let volume =
                self.editor.get::<VolumeRecord>(Kind::Volume, &instance.project, disk.volume).await?;
            has_replica |= volume.record.twin.as_deref() == Some(self.usage.node_name());
        }
        if !(has_replica && stray.is_handed_over) {
            self.send(id, owner, 0, true).await?;
            stray.is_handed_over = true;
        }
        // The instance may have returned meanwhile.
        if !has_replica && !self.usage.plan().instances.contains_key(&id) {
            self.usage.archive.remove(id).await?;
        }
        Ok(())
    }

    async fn update_copies(&mut self, plan: &Plan) {
        let merged = mem::take(&mut *self.usage.merged.lock());
        let mut previous = mem::take(&mut self.copies);
        previous.retain(|(id, _), _| !merged.contains(id));
        for (id, node) in replica_nodes(plan) {
            let key = (id, node);
            let mut copy = previous.remove(&key).unwrap_or_default();
            if is_due(copy.due_at) {
                let started_at = Instant::now();
                // Counted back from now, in case the wall clock has been set since the last copy.
                let age = copy.sent_at.map(|sent_at| sent_at.elapsed() + 2 * SAMPLE_INTERVAL);
                let since_unix_s = age.map_or(0, |age| unix_s().saturating_sub(age.as_secs()));
                let result = self.send(id, &key.1, since_unix_s, false).await;
                copy.due_at = Some(next_attempt(id, &result, COPY_INTERVAL));
                if result.is_ok() {
                    copy.sent_at = Some(started_at);
                }
            }
            self.copies.insert(key, copy);
        }
    }

    /// Sends an instance's history since a time to a node, which has it on disk when this returns.
    async fn send(
        &mut self,
        id: Uuid,
        node: &str,
        since_unix_s: u64,
        is_handover: bool,
    ) -> Result<(), Status> {
        let connect = || {
            let host = self.editor.hosts().get(node).filter(|host| !host.is_dead)?;
            peers::connect(self.peers, &host.record.api).ok()
        };
        let client = self.clients.entry(node.to_owned()).or_insert_with(connect);
        let mut client = client.clone().ok_or_else(peers::node_is_down)?;
        let slots = self.usage.archive.export(id, since_unix_s).await?;
        if slots.is_empty() {
            return Ok(());
        }
        let request =
            MergeHistoryRequest { node: node.to_owned(), instance_id: id.to_string(), slots, is_handover };
        let result = peers::with_deadline(client.merge_history(request)).await;
        if result.as_ref().is_err_and(|status| status.code() != Code::FailedPrecondition) {
            self.clients.insert(node.to_owned(), None);
        }
        result.map(drop)
    }
}

/// Returns each instance with the nodes that hold replicas of its disks.
fn replica_nodes(plan: &Plan) -> BTreeSet<(Uuid, String)> {
    let mut pairs = BTreeSet::new();
    for instance in plan.instances.values().filter(|instance| !instance.record().is_going) {
        let nodes = instance.volumes.values().filter_map(|volume| volume.twin.clone());
        pairs.extend(nodes.map(|node| (instance.id, node)));
    }
    pairs
}

fn is_due(due_at: Option<Instant>) -> bool {
    due_at.is_none_or(|due_at| Instant::now() >= due_at)
}

/// Returns when to repeat a step: after `interval`, or soon if it failed.
fn next_attempt(instance: Uuid, result: &Result<(), Status>, interval: Duration) -> Instant {
    let Err(status) = result else { return Instant::now() + interval };
    tracing::debug!(%instance, reason = status.message(), "could not transfer a usage history");
    Instant::now() + RETRY_INTERVAL
}
