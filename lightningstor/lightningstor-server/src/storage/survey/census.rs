//! Finds the cohorts of groups whose disks have different blocks.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Listing, Survey};
use crate::storage::{
    disks::{DiskError, Disks},
    placement::{Census, Cohort, GROUPS},
};

/// A census that takes longer is given up, and its groups are estimated from their totals.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The last listing of each group, with the group's fingerprint.
#[derive(Debug, Default)]
pub(crate) struct CensusCache(Mutex<BTreeMap<usize, (u64, Vec<Cohort>)>>);

impl CensusCache {
    /// Lists the groups that need it and have changed.
    pub(crate) async fn census(&self, disks: &Disks, survey: &Survey) -> Census {
        let model = &survey.model;
        let mut known = self.0.lock().clone();
        known.retain(|group, (fingerprint, _)| *fingerprint == model.fingerprint(*group));
        let changed: Vec<_> =
            (0..GROUPS).filter(|group| !known.contains_key(group) && model.needs_listing(*group)).collect();
        if let Ok(Ok(census)) = timeout(TIMEOUT, list(disks, survey, &changed)).await {
            known.extend(
                census.into_iter().map(|(group, cohorts)| (group, (model.fingerprint(group), cohorts))),
            );
        }
        self.0.lock().clone_from(&known);
        known.into_iter().map(|(group, (_, cohorts))| (group, cohorts)).collect()
    }
}

async fn list(disks: &Disks, survey: &Survey, groups: &[usize]) -> Result<Census, DiskError> {
    let mut census: Census = groups.iter().map(|group| (*group, Vec::new())).collect();
    let mut listing = Listing::new(disks, survey, groups);
    while let Some(blocks) = listing.next().await? {
        for (id, pieces) in blocks {
            let is_manifest = id.is_manifest();
            let bytes = survey.model.groups[id.group()].block_bytes(is_manifest);
            let cohorts = census.entry(id.group()).or_default();
            match cohorts
                .iter_mut()
                .find(|cohort| cohort.is_manifest == is_manifest && cohort.pieces == pieces)
            {
                Some(cohort) => cohort.bytes += bytes,
                None => cohorts.push(Cohort { pieces, is_manifest, bytes }),
            }
        }
    }
    Ok(census)
}
