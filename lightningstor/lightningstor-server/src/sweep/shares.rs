//! Data that several objects share dies with the last of them.

use metadata_store::{Compare, MetadataStore as _, Scan, Version, Write};

use super::{RECORDS_MAX, SweepError, Sweeper, dead_of};
use crate::{
    commits::Change,
    data::bury_data,
    metadata::{keys, records::ShareRecord},
};

impl Sweeper {
    /// Counts one holder less of shared data for each object that was deleted; whether there may be more. Data without a holder is
    /// dead.
    pub(super) async fn sweep_released(&self) -> Result<bool, SweepError> {
        let scan = Scan { limit: RECORDS_MAX, ..Scan::under(keys::RELEASED) };
        let (notes, mut counted) = (self.store.page(&scan, None).await?.records, 0);
        let is_full = notes.len() == RECORDS_MAX;
        for note in notes {
            let dead = dead_of(&note);
            let data = dead.ids();
            let Some(first) = data.first() else { continue };
            let key = keys::share(*first);
            let known = self.store.get(&key, Version::ABSENT).await?;
            let version = known.as_ref().map_or(Version::ABSENT, |known| known.version);
            let holders =
                known.map_or(Ok(1), |known| known.decode().map(|share: ShareRecord| share.holders))?;
            let mut change = Change {
                compares: vec![
                    Compare { key: note.key.clone(), version: note.version },
                    Compare { key: key.clone(), version },
                ],
                writes: vec![Write::Delete { key: note.key }],
                ..Change::default()
            };
            if holders > 1 {
                let value = metadata_store::encode(&ShareRecord { holders: holders - 1 })?;
                change.writes.push(Write::Put { key, value });
            } else {
                change.writes.push(Write::Delete { key });
                bury_data(&dead, &mut change);
            }
            // If somebody has copied the object meanwhile, the next sweep counts again.
            if self.commits.try_commit(change).await?.is_some() {
                counted += 1;
            }
        }
        Ok(is_full && counted > 0)
    }
}
