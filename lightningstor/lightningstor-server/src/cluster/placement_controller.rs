//! The placement controller: one process assigns disks to groups.
//!
//! All processes look who answers. The first one of those that answer, by address, acts: it takes disks for away that nobody has
//! reached for long, gives those up to which nothing can be written, and has others get what they had. Two may take themselves for the
//! first one; what they write is compared with what was there, and so one of them begins anew.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use crate::placement::next;
use futures::future::join_all;
use lightningstor_extents::DiskId;
use metadata_store::StoreError;
use photon_runtime::errors::chain;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::View;
use crate::{
    blocks::Blocks,
    metadata::records::{DiskRecord, DiskState},
};

/// Between two looks at the others.
const EVERY: Duration = Duration::from_secs(1);

/// Looks after the placement.
#[derive(Debug)]
pub(crate) struct PlacementController {
    pub(crate) blocks: Blocks,
    pub(crate) own_address: Arc<str>,
    /// A disk that is silent for so long is taken for away, and one that has failed for so long is given up.
    pub(crate) away_after: Duration,
    /// Whether this process acts.
    pub(crate) acting: watch::Sender<bool>,
    /// Told when it does: nobody else would tell this process that its disks are taken for away.
    pub(crate) reached: Arc<Notify>,
}

impl PlacementController {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut views = self.blocks.disks().cluster().views();
        // A map that there is nothing to do for.
        let mut settled = Arc::new(View::default());
        // Since when it is known of disks that they have failed.
        let mut failing = BTreeMap::<DiskId, Instant>::new();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            failing.retain(|disk, _| view.has_failed(*disk));
            for disk in view.disks.keys().filter(|disk| view.has_failed(**disk)) {
                failing.entry(*disk).or_insert_with(Instant::now);
            }
            match self.look(&view, &settled, &failing).await {
                Ok(true) => settled = view,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "could not update the placement; retrying")
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                _ = views.changed() => {}
                () = sleep(EVERY) => {}
            }
        }
    }

    /// Looks who answers, and acts if it is this process's turn; whether the map is as it should be.
    async fn look(
        &self,
        view: &Arc<View>,
        settled: &Arc<View>,
        failing: &BTreeMap<DiskId, Instant>,
    ) -> Result<bool, StoreError> {
        let disks = self.blocks.disks();
        let addresses: BTreeSet<_> = view.disks.values().map(|known| &known.address).collect();
        let others = addresses.iter().filter(|address| ***address != self.own_address);
        let has_acted = *self.acting.borrow();
        let ping = async |address: &&Arc<str>| {
            disks.peers().ping(address, has_acted).await.map(|behind_ms| (Arc::clone(address), behind_ms))
        };
        let answers = join_all(others.map(ping)).await;
        let behind = answers.iter().flatten().map(|(_, behind_ms)| *behind_ms).max();
        disks.peers().note_behind(behind.unwrap_or_default());
        self.blocks.tell_owed().await;
        let reached: Vec<_> = answers.iter().flatten().map(|(address, _)| address).collect();
        let is_first = reached.iter().all(|address| **address > self.own_address);
        let is_acting = is_first && !view.disks.is_empty();
        self.acting.send_if_modified(|acting| std::mem::replace(acting, is_acting) != is_acting);
        if !is_acting {
            return Ok(false);
        }
        self.reached.notify_one();
        // Who reaches few may be the one who is cut off. Those that are away already do not count.
        let standing = view.disks.values().filter(|known| known.record.state != DiskState::Away);
        let standing: BTreeSet<_> = standing.map(|known| &known.address).collect();
        let is_here = |address: &&&Arc<str>| ***address == self.own_address || reached.contains(address);
        if standing.iter().filter(is_here).count() * 2 > standing.len() && self.give_up(view, failing).await?
        {
            return Ok(false);
        }
        if Arc::ptr_eq(view, settled) {
            return Ok(true);
        }
        match next(&view.map, &view.members()) {
            Some(map) => disks.cluster().put_map(view, &map).await.map(|_| false),
            None => Ok(true),
        }
    }

    /// Takes disks for away that have been silent for too long, and gives up those that have failed for so long; whether there were any.
    async fn give_up(&self, view: &View, failing: &BTreeMap<DiskId, Instant>) -> Result<bool, StoreError> {
        let disks = self.blocks.disks();
        let is_long = |since: &Instant| since.elapsed() >= self.away_after;
        let mut were_any = false;
        for (disk, known) in view.disks.iter().filter(|(_, known)| known.record.state != DiskState::Away) {
            let silent = disks.peers().silent_since(&known.address).filter(|_| !disks.is_own(*disk));
            let has_failed =
                known.record.state != DiskState::Failed && failing.get(disk).is_some_and(is_long);
            let state = match (silent.as_ref().is_some_and(is_long), has_failed) {
                (true, _) => DiskState::Away,
                (false, true) => DiskState::Failed,
                (false, false) => continue,
            };
            tracing::warn!(%disk, address = %known.address, ?state, "rebuilding a disk's data on other disks");
            let change = |record: DiskRecord| {
                // Its process was restarted meanwhile, and it may be as good as new.
                let is_mended = state == DiskState::Failed && record.failure.is_none();
                let state = if is_mended { record.state } else { state };
                Some(DiskRecord { state, ..record })
            };
            disks.cluster().change_disk(*disk, change).await?;
            were_any = true;
        }
        Ok(were_any)
    }
}
