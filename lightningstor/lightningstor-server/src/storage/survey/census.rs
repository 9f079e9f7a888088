//! Finds the cohorts of groups whose disks have different or damaged blocks.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{Listing, REPEAT_DELAY, Survey};
use crate::storage::{
    blocks::Blocks,
    disks::DiskError,
    placement::{Census, Cohort, GROUPS, Piece},
    shards::ShardId,
};

/// A census that takes longer is given up, and its groups are estimated from their totals.
const TIMEOUT: Duration = Duration::from_secs(4);
/// A write in flight looks degraded, so this many of the newest degraded blocks are searched for again.
const RECHECKS_MAX: usize = 256;
const RECHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Explains a census that was given up.
pub(crate) const UNCOUNTED: &str = "the disks differ in too many blocks to check them in time; wait until `photon storage status` shows that the repair is done";

/// The last listing of each group, with the group's fingerprint.
#[derive(Debug, Default)]
pub(crate) struct CensusCache(Mutex<BTreeMap<usize, (u64, Vec<Cohort>)>>);

impl CensusCache {
    /// Lists the groups that need it and have changed.
    pub(crate) async fn census(&self, blocks: &Blocks, survey: &Survey) -> Census {
        let model = &survey.model;
        let fingerprint = |group| model.fingerprint(group) ^ survey.damage.fingerprint(group);
        let mut known = self.0.lock().clone();
        known.retain(|group, (listed, _)| *listed == fingerprint(*group));
        let changed: Vec<_> =
            (0..GROUPS).filter(|group| !known.contains_key(group) && model.needs_census(*group)).collect();
        if let Ok(Ok(census)) = timeout(TIMEOUT, list(blocks, survey, &changed)).await {
            known.extend(census.into_iter().map(|(group, cohorts)| (group, (fingerprint(group), cohorts))));
        }
        self.0.lock().clone_from(&known);
        known.into_iter().map(|(group, (_, cohorts))| (group, cohorts)).collect()
    }
}

async fn list(blocks: &Blocks, survey: &Survey, groups: &[usize]) -> Result<Census, DiskError> {
    let mut census: Census = groups.iter().map(|group| (*group, Vec::new())).collect();
    let mut listing = Listing::new(blocks.disks(), survey, groups);
    let mut rechecks = VecDeque::new();
    while let Some(page) = listing.next().await? {
        for (id, pieces) in page {
            if survey.model.is_degraded(&pieces) {
                rechecks.push_back((id, pieces));
            } else {
                count(&mut census, survey, id, pieces);
            }
        }
        // Data IDs, and so the listing, are roughly in the order of creation.
        for (id, pieces) in rechecks.drain(..rechecks.len().saturating_sub(RECHECKS_MAX)) {
            count(&mut census, survey, id, pieces);
        }
    }
    if rechecks.is_empty() {
        return Ok(census);
    }
    sleep(REPEAT_DELAY).await;
    let ids: Vec<_> = rechecks.iter().map(|(id, _)| *id).collect();
    let results = blocks.search_all(&survey.view, &ids, RECHECK_TIMEOUT).await;
    for ((id, listed), mut found) in rechecks.into_iter().zip(results) {
        found.retain(|piece| survey.model.disks[piece.disk].responds());
        let pieces = if found.len() > listed.len() { found } else { listed };
        count(&mut census, survey, id, pieces);
    }
    Ok(census)
}

fn count(census: &mut Census, survey: &Survey, id: ShardId, pieces: Vec<Piece>) {
    let pieces = survey.damage.intact(id, pieces);
    let is_manifest = id.is_manifest();
    let bytes = survey.model.groups[id.group()].block_bytes(is_manifest);
    let cohorts = census.entry(id.group()).or_default();
    match cohorts.iter_mut().find(|cohort| cohort.is_manifest == is_manifest && cohort.pieces == pieces) {
        Some(cohort) => cohort.bytes += bytes,
        None => cohorts.push(Cohort { pieces, is_manifest, bytes }),
    }
}
