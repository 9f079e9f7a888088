//! Reference counting for data that several objects share.

use metadata_store::{Compare, MetadataStore as _, Scan, Version, Write};

use super::{RECORDS_MAX, SweepError, Sweeper, decode_garbage};
use crate::{
    commits::Change,
    metadata::{keys, records::ShareRecord},
    storage::data::schedule_deletion,
};

impl Sweeper {
    /// Decrements the reference count of shared data for each deleted object. Data with no references left
    /// becomes garbage. Returns whether there may be more to process.
    pub(super) async fn sweep_released(&self) -> Result<bool, SweepError> {
        let scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::RELEASED) };
        let releases = self.store.page(&scan, None).await?.records;
        let mut processed = 0;
        let is_full_page = releases.len() == RECORDS_MAX;
        for release in releases {
            let dead = decode_garbage(&release);
            let data = dead.ids();
            let Some(first) = data.first() else { continue };
            let key = keys::share(*first);
            let share_record = self.store.get(&key, Version::ABSENT).await?;
            let version = share_record.as_ref().map_or(Version::ABSENT, |share_record| share_record.version);
            let holders = share_record.map_or(Ok(1), |share_record| {
                share_record.decode().map(|share: ShareRecord| share.holders)
            })?;
            let mut change = Change {
                compares: vec![
                    Compare { key: release.key.clone(), version: release.version },
                    Compare { key: key.clone(), version },
                ],
                writes: vec![Write::Delete { key: release.key }],
                ..Change::default()
            };
            if holders > 1 {
                let value = metadata_store::encode(&ShareRecord { holders: holders - 1 })?;
                change.writes.push(Write::Put { key, value });
            } else {
                change.writes.push(Write::Delete { key });
                schedule_deletion(&dead, &mut change);
            }
            // If the object was copied concurrently, the commit conflicts and the next sweep retries.
            if self.commits.try_commit(change).await?.is_some() {
                processed += 1;
            }
        }
        Ok(is_full_page && processed > 0)
    }
}
