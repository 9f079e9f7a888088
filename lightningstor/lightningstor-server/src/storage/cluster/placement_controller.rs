//! Elects the leader, and takes unreachable and unwritable disks out of service.
//!
//! Of the responsive processes with disks, the one with the lowest address leads.
//! Two processes may both act as leader; their writes
//! use compare-and-swap, so one of them retries.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use lightningstor_extents::DiskId;
use metadata_store::StoreError;
use photon_runtime::errors::chain;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::{View, prober::Prober};
use crate::{
    metadata::records::{DiskRecord, DiskState},
    storage::blocks::Blocks,
};

#[derive(Debug)]
pub(crate) struct PlacementController {
    pub(crate) blocks: Blocks,
    pub(crate) own_address: Arc<str>,
    /// How long a disk may be unresponsive or unwritable before its data is rebuilt elsewhere.
    pub(crate) away_after: Duration,
    /// Whether this process is the leader.
    pub(crate) leadership: watch::Sender<bool>,
    /// Notified while this process leads. No other leader would prompt it to rejoin disks that were marked
    /// offline.
    pub(crate) leader_contact: Arc<Notify>,
}

impl PlacementController {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut views = self.blocks.disks().cluster().views();
        let mut prober = Prober::new(self.blocks.disks().clone(), Arc::clone(&self.own_address));
        // When each disk's failure was first observed.
        let mut failed_since = BTreeMap::<DiskId, Instant>::new();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            failed_since.retain(|disk, _| view.has_failed(*disk));
            for disk in view.disks.keys().filter(|disk| view.has_failed(**disk)) {
                failed_since.entry(*disk).or_insert_with(Instant::now);
            }
            if let Err(error) = self.reconcile(&mut prober, &view, &failed_since).await {
                tracing::warn!(error = %chain(&error), "could not update the disks; retrying");
            }
            tokio::select! {
                () = stop.cancelled() => return,
                _ = views.changed() => {}
                () = prober.wait() => {}
            }
        }
    }

    /// Pings the peers and, if this process leads, evicts disks.
    async fn reconcile(
        &self,
        prober: &mut Prober,
        view: &Arc<View>,
        failed_since: &BTreeMap<DiskId, Instant>,
    ) -> Result<(), StoreError> {
        let was_leader = *self.leadership.borrow();
        let reachable = prober.probe(view, was_leader).await;
        self.blocks.send_repair_hints().await;
        let has_lowest_address = reachable.iter().all(|address| *address > self.own_address);
        // The others do not know a process without disks, and would lead beside it.
        let has_disks = view.disks.values().any(|info| info.address == self.own_address);
        let is_leader = has_lowest_address && has_disks;
        self.leadership.send_if_modified(|current| std::mem::replace(current, is_leader) != is_leader);
        if !is_leader {
            return Ok(());
        }
        self.leader_contact.notify_one();
        // Evict disks only with a majority, or this process may be the partitioned one. Nodes already marked
        // offline do not count.
        let members = view.disks.values().filter(|info| info.record.state != DiskState::Away);
        let members: BTreeSet<_> = members.map(|info| &info.address).collect();
        let is_reachable =
            |address: &&&Arc<str>| ***address == self.own_address || reachable.contains(**address);
        let has_majority = members.iter().filter(is_reachable).count() * 2 > members.len();
        if has_majority {
            self.evict_disks(view, failed_since).await?;
        }
        Ok(())
    }

    /// Marks disks offline or failed once they have been unresponsive or unwritable for `away_after`. A node
    /// in maintenance may stay unresponsive.
    async fn evict_disks(
        &self,
        view: &View,
        failed_since: &BTreeMap<DiskId, Instant>,
    ) -> Result<(), StoreError> {
        let disks = self.blocks.disks();
        let has_timed_out = |since: &Instant| since.elapsed() >= self.away_after;
        for (disk, info) in view.disks.iter().filter(|(_, info)| info.record.state != DiskState::Away) {
            let unresponsive_since = disks
                .peers()
                .unresponsive_since(&info.address)
                .filter(|_| !disks.is_local(*disk) && !view.maintenance.contains(disk));
            let has_failed =
                info.record.state != DiskState::Failed && failed_since.get(disk).is_some_and(has_timed_out);
            let state = match (unresponsive_since.as_ref().is_some_and(has_timed_out), has_failed) {
                (true, _) => DiskState::Away,
                (false, true) => DiskState::Failed,
                (false, false) => continue,
            };
            tracing::warn!(%disk, address = %info.address, ?state, "rebuilding a disk's data on other disks");
            let change = |record: DiskRecord| {
                // The disk may have recovered after a restart of its process.
                let has_recovered = state == DiskState::Failed && record.failure.is_none();
                let state = if has_recovered { record.state } else { state };
                Some(DiskRecord { state, ..record })
            };
            disks.cluster().change_disk(*disk, change).await?;
        }
        Ok(())
    }
}
