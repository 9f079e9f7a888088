//! Collects garbage that a wrong clock has dated far into the future.
//!
//! The sweeper's own clock may be the wrong one, so a record's age is measured without it: the record must be
//! older than a revision that this process saw a whole waiting period ago.

use std::time::{Duration, Instant};

use metadata_store::{MetadataStore as _, Scan, Version};

use super::{RECORDS_MAX, SweepError, Sweeper, decode_garbage};
use crate::{
    metadata::keys,
    storage::data::{GRACE_S, INTENT_TTL_S},
};

/// The waiting period of either unfinished uploads or deleted data.
#[derive(Debug)]
pub(super) struct Period {
    is_pending: bool,
    length: Duration,
    start: Option<(Instant, Version)>,
}

impl Sweeper {
    pub(super) fn periods(&self) -> [Period; 2] {
        [(false, self.grace_s), (true, INTENT_TTL_S)].map(|(is_pending, length_s)| Period {
            is_pending,
            length: Duration::from_secs(length_s),
            start: None,
        })
    }

    /// If the period is over, sweeps the misdated records from before it, and starts the next one.
    pub(super) async fn sweep_misdated(&self, period: &mut Period) -> Result<(), SweepError> {
        if period.start.is_some_and(|(started_at, _)| started_at.elapsed() < period.length) {
            return Ok(());
        }
        let cutoff = period.start.map_or(Version::ABSENT, |(_, revision)| revision);
        let from = format!("{}{:012}", keys::GARBAGE, self.due_until() + INTENT_TTL_S + GRACE_S);
        let mut scan = Scan { from: from.into(), limit: RECORDS_MAX, ..Scan::under(keys::GARBAGE) };
        while let Some(targets) = self.targets() {
            let mut page = self.store.page(&scan, None).await?;
            let Some(last) = page.records.last() else {
                period.start = Some((Instant::now(), page.revision));
                break;
            };
            scan.from = format!("{}\0", last.key).into();
            page.records.retain(|record| {
                record.version <= cutoff && decode_garbage(record).is_pending == period.is_pending
            });
            self.delete(&self.retain(page.records).await?, &targets).await?;
        }
        Ok(())
    }
}
