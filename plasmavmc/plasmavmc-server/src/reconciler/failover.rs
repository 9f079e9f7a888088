//! Failover.
//!
//! Watches the leases of other nodes. When a node stops renewing its lease, its recoverable instances are
//! restarted elsewhere.

use std::{collections::BTreeSet, mem, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use metadata_store::{
    Commit, Event, Follow, MetadataStore as _, Page, Record, Revision, StoreError, Update, Version, decode,
    encode,
};
use photon_runtime::{aligned_interval, errors::chain};
use tokio::{task::JoinSet, time::sleep};
use tonic::Code;

use super::{backoff::Failure, job::NodeServices};
use crate::{
    editor::{EditError, EndLease, RecoverInstance, Recovery},
    hypervisor::since_boot,
    leases::{Observations, RENEW_INTERVAL},
    metadata::{keys, leases::LeaseRecord, records::ReservedRecord},
    standby::recovery_order,
};

/// Interval between checks for leases that are no longer renewed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches other nodes' leases and takes over the expired ones.
#[derive(Debug)]
pub(super) struct FailoverController {
    services: Arc<NodeServices>,
    observations: Observations,
    /// The lease records received so far in a paginated listing.
    listing: Vec<Record>,
    /// The nodes whose leases this node has taken over. Each has a recovery task.
    recovering_nodes: BTreeSet<String>,
    recovery_tasks: JoinSet<String>,
}

impl FailoverController {
    pub(super) fn new(services: Arc<NodeServices>) -> Self {
        let observations = Observations::default();
        let listing = Vec::new();
        let recovering_nodes = BTreeSet::new();
        Self { services, observations, listing, recovering_nodes, recovery_tasks: JoinSet::new() }
    }

    /// Runs until cancelled.
    pub(super) async fn run(mut self) {
        let mut follow = Follow::new(Arc::new(self.services.editor.store().clone()), keys::LEASES);
        let mut ticks = aligned_interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                update = follow.next() => self.handle_update(update),
                _ = ticks.tick(), if !self.observations.is_empty() => self.poll_suspect_leases().await,
                Some(Ok(node)) = self.recovery_tasks.join_next() => {
                    self.recovering_nodes.remove(&node);
                }
            }
        }
    }

    fn handle_update(&mut self, update: Update) {
        // Without a clock, no lease can be considered expired.
        let Ok(now) = since_boot() else { return };
        match update {
            Update::Page(Page { records, next, .. }) => {
                self.listing.extend(records);
                if next.is_none() {
                    self.observations = Observations::default();
                    for Record { key, value, version } in mem::take(&mut self.listing) {
                        self.observe_lease(&key, Some(&value), version, now);
                    }
                }
            }
            Update::Revision(Revision { version, events }) => {
                for Event { key, value, .. } in events {
                    self.observe_lease(&key, value.as_deref(), version, now);
                }
            }
            Update::Lost(_reason) => {
                self.listing.clear();
                self.observations.reset_timers(now);
            }
        }
    }

    /// Handles a lease's new value, or its deletion if `value` is `None`. A lease that only a newer release
    /// can decode is left to the nodes that run it.
    fn observe_lease(&mut self, key: &str, value: Option<&[u8]>, version: Version, now: Duration) {
        let node = key.rsplit('/').next().unwrap_or_default();
        let lease = value.and_then(|value| decode::<LeaseRecord>(key, value).ok());
        let lease = lease.filter(|_| node != self.services.node);
        if let Some(lease) = lease.as_ref().filter(|lease| lease.owner != self.services.node) {
            self.observations.observe(node, version, lease.duration, now);
            return;
        }
        self.observations.forget(node);
        if lease.is_some() && self.recovering_nodes.insert(node.to_owned()) {
            self.recovery_tasks.spawn(recover_node(Arc::clone(&self.services), node.to_owned(), version));
        }
    }

    /// Polls the store for leases that were not renewed recently, and takes over the expired ones.
    async fn poll_suspect_leases(&mut self) {
        let Ok(now) = since_boot() else { return };
        for node in self.observations.suspect_nodes(now) {
            let stored = self.services.read_lease(&node).await.ok().flatten();
            let polled = stored.map(|(version, lease)| (version, lease.duration));
            // A slow read can return a renewal from after its start, so the timer must start after its end.
            let Ok(now) = since_boot() else { return };
            if self.observations.confirm(&node, polled, now)
                && let Some((version, _)) = polled
                // On success, the resulting watch event starts the recovery.
                && let Err(error) = self.services.take_lease(&node, version).await
            {
                tracing::debug!(machine = node, error = %chain(&error), "could not take over the lease of an unresponsive node yet");
            }
        }
    }
}

/// Restarts a failed node's instances elsewhere, until none is left or the node has returned. Returns the
/// node's name.
async fn recover_node(services: Arc<NodeServices>, failed_node: String, mut version: Version) -> String {
    tracing::warn!(
        machine = failed_node,
        "a node has failed; restarting its recoverable instances elsewhere"
    );
    let mut last_reason = String::new();
    loop {
        // A panic counts as a failed attempt. Otherwise the node would stay in `recovering_nodes` forever.
        let result = AssertUnwindSafe(services.evacuate(&failed_node)).catch_unwind().await;
        match result.unwrap_or_else(|_panic| Err(Failure::transient("internal error"))) {
            Ok(true) => return failed_node,
            Ok(false) => {}
            Err(Failure { reason, .. }) if reason == last_reason => {}
            Err(Failure { reason, .. }) => {
                tracing::warn!(
                    machine = failed_node,
                    why = reason,
                    "could not restart an instance of a failed node yet"
                );
                last_reason = reason;
            }
        }
        sleep(RENEW_INTERVAL).await;
        // Renew the lease, or other nodes would take it over in turn.
        version = match services.take_lease(&failed_node, version).await {
            Ok(version) => version,
            Err(_error) => match services.read_lease(&failed_node).await {
                Ok(Some((version, lease))) if lease.owner == services.node => version,
                Ok(_other_owner) => return failed_node,
                Err(_unavailable) => version,
            },
        };
    }
}

fn is_transient(error: &EditError) -> bool {
    matches!(error, EditError::Commit(error) if matches!(error.code(), Code::Unavailable | Code::Aborted | Code::DeadlineExceeded))
}

impl NodeServices {
    async fn read_lease(&self, node: &str) -> Result<Option<(Version, LeaseRecord)>, StoreError> {
        photon_records::read(self.editor.store(), &keys::lease(node)).await
    }

    /// Takes over or renews another node's lease, if it is still at `version`.
    async fn take_lease(&self, node: &str, version: Version) -> Result<Version, StoreError> {
        let value = encode(&LeaseRecord::new(&self.node))?;
        self.editor.store().commit(Commit::put(&keys::lease(node), value, version)).await
    }

    /// Reassigns a failed node's instances. Returns whether the recovery is complete.
    async fn evacuate(&self, failed_node: &str) -> Result<bool, Failure> {
        let stored =
            photon_records::read::<ReservedRecord>(self.editor.store(), &keys::reserved(failed_node)).await?;
        let (reserved, record) = stored.unwrap_or_default();
        let mut last_failure = None;
        for id in recovery_order(&record) {
            let Some(project) = self.editor.owning_project(id).await? else { continue };
            let change = RecoverInstance { id, lost_node: failed_node, owner: &self.node };
            match self.editor.edit(&project, &self.author, &change).await {
                Ok((Recovery::MovedTo(node), _)) => {
                    tracing::info!(instance = %id, lost = failed_node, machine = node, "restarting an instance of a failed node on another node");
                }
                Ok((Recovery::NotMoved, _)) => {}
                Ok((Recovery::NotLeaseOwner, _)) => return Ok(true),
                // The next instances could take this one's capacity.
                Err(error) if is_transient(&error) => return Err(error.into()),
                Err(error) => last_failure = Some(Failure::from(error)),
            }
        }
        match last_failure {
            Some(failure) => Err(failure),
            None => {
                let change = EndLease { node: failed_node, owner: &self.node, reserved };
                Ok(self.editor.edit("", &self.author, &change).await?.0)
            }
        }
    }
}
