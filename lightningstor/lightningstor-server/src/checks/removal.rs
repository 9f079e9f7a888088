//! Finds out whether the removal of an offline disk would lose objects.
//!
//! Other silent disks may have the same blocks, but nothing proves that. An object is therefore safe only if
//! the responding disks can supply it.

use std::time::Duration;

use lightningstor_extents::DiskId;
use tokio::time::timeout;

use super::buckets::{Buckets, ITEMS_MAX, ScanError};
use crate::{
    metadata::{keys, records::LossesRecord},
    storage::{
        blocks::Blocks,
        placement::{Effect, Power},
        survey::{CensusCache, Survey},
    },
};

const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
const NAMED_BUCKETS_MAX: usize = 10;

/// Describes the objects that would or may be lost without a disk. `None` if all objects are safe.
pub(crate) async fn removal_risk(blocks: &Blocks, disk: DiskId) -> Option<String> {
    let survey = Survey::take(blocks).await;
    let Survey { view, model, .. } = &survey;
    let power = |index: usize| match model.disks[index].responds() {
        _ if view.ids[index] == disk => Power::Lost,
        true => Power::On,
        false => Power::Off,
    };
    let outage: Vec<_> = (0..view.ids.len()).map(power).collect();
    let census = CensusCache::default().census(blocks, &survey).await;
    let loss = model.outage_loss(&census, &outage);
    if model.is_counted(&census) && loss.unreadable_bytes == 0 && !model.may_hide_blocks(&outage) {
        return None;
    }
    let cluster = blocks.disks().cluster();
    let scan = Box::pin(Buckets::read(blocks.disks(), cluster.store(), &survey, ITEMS_MAX));
    let error = match timeout(SCAN_TIMEOUT, scan).await.unwrap_or(Err(ScanError::Timeout)) {
        Ok(buckets) => {
            let unreadable = buckets.unreadable(model, &outage);
            let is_certain = unreadable.values().map(|(_, effect)| *effect).max()? == Effect::Lost;
            let names = unreadable.iter().map(|(name, (bytes, _))| format!("{name} ({bytes} bytes)"));
            let outcome =
                if is_certain { "would be lost" } else { "may be lost, as no responding disk has them" };
            return Some(format!("objects of these buckets {outcome}: {}", list(names)));
        }
        Err(error) => error,
    };
    // The leader's search reads all records, however long that takes.
    let losses: LossesRecord = cluster.cached(keys::LOSSES).unwrap_or_default();
    let mut silent = view.ids.iter().zip(&outage).filter(|(_, power)| **power != Power::On);
    if !silent.all(|(disk, _)| losses.absent_disks.contains(&disk.to_string())) {
        return Some(format!(
            "it is not known yet whether objects would be lost, because {error}; all objects are being checked, so try again later"
        ));
    }
    let LossesRecord { objects, bytes, buckets, .. } = losses;
    let names = list(buckets.into_iter());
    (objects > 0).then(|| {
        format!("{bytes} bytes in these buckets may be lost, as no responding disk has them: {names}")
    })
}

fn list(names: impl ExactSizeIterator<Item = String>) -> String {
    let unnamed = names.len().saturating_sub(NAMED_BUCKETS_MAX);
    let mut names: Vec<_> = names.take(NAMED_BUCKETS_MAX).collect();
    names.extend((unnamed > 0).then(|| format!("and {unnamed} more")));
    names.join(", ")
}
