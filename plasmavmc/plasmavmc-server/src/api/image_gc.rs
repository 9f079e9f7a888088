//! Garbage collection of deleted images' data.
//!
//! A deleted image keeps its record and data while other resources are based on it, because nodes may still
//! need the data. Every process watches the image records and deletes the data once a record disappears, so
//! the code that drops the last reference does not have to. Duplicate deletions are harmless.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use metadata_store::{Event, Follow, Page, Revision, Update};
use photon_runtime::errors::chain;
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    images::Images,
    metadata::{
        ServiceStore,
        keys::{self, Kind},
    },
};

/// The backoff after each failed attempt, long enough for an object storage outage of a few minutes.
const RETRY_DELAYS_S: [u64; 6] = [1, 5, 15, 30, 60, 120];

/// Tracks which image records exist.
#[derive(Debug, Default)]
struct ImageTracker {
    existing: BTreeSet<Uuid>,
    /// The images seen so far in the listing in progress.
    listed: BTreeSet<Uuid>,
}

/// Watches image records and deletes the data of removed ones. Never returns.
pub(crate) async fn run_image_gc(images: Images, store: ServiceStore) {
    let mut follow = Follow::new(Arc::new(store), keys::collection_prefix(Kind::Image, None));
    let mut tracker = ImageTracker::default();
    loop {
        for removed_id in tracker.apply(follow.next().await) {
            delete(&images, removed_id).await;
        }
    }
}

/// Deletes the data of an image that has no record. Retries for minutes if object storage is unavailable.
pub(super) async fn delete(images: &Images, id: Uuid) {
    for delay_s in RETRY_DELAYS_S {
        let Err(error) = images.delete(id).await else { return };
        tracing::warn!(image = %id, error = %chain(&error), "could not remove a deleted image's data from object storage");
        sleep(Duration::from_secs(delay_s)).await;
    }
}

impl ImageTracker {
    /// Applies a watch update and returns the images that it removed.
    fn apply(&mut self, update: Update) -> Vec<Uuid> {
        match update {
            Update::Page(Page { records, next, .. }) => {
                self.listed.extend(records.iter().filter_map(|record| keys::id_of(&record.key)));
                if next.is_some() {
                    return Vec::new();
                }
                let previous = mem::replace(&mut self.existing, mem::take(&mut self.listed));
                previous.difference(&self.existing).copied().collect()
            }
            Update::Revision(Revision { events, .. }) => {
                events.into_iter().filter_map(|event| self.apply_event(&event)).collect()
            }
            Update::Lost(_reason) => {
                self.listed.clear();
                Vec::new()
            }
        }
    }

    fn apply_event(&mut self, Event { key, value, .. }: &Event) -> Option<Uuid> {
        let id = keys::id_of(key)?;
        if value.is_some() {
            self.existing.insert(id);
            return None;
        }
        self.existing.remove(&id).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use metadata_store::{Lost, Record, Version};

    use super::*;

    fn page(ids: &[Uuid]) -> Update {
        let record = |id: &Uuid| Record {
            key: keys::object(Kind::Image, "shop", *id),
            value: Bytes::new(),
            version: Version(1),
        };
        Update::Page(Page { records: ids.iter().map(record).collect(), ..Page::default() })
    }

    fn event(id: Uuid, value: Option<Bytes>) -> Update {
        let key = keys::object(Kind::Image, "shop", id);
        let events = vec![Event { key, value, previous: Version::ABSENT }];
        Update::Revision(Revision { version: Version(2), events })
    }

    #[test]
    fn detects_removals_from_events_and_relisting() {
        let [a, b, c] = [1, 2, 3].map(Uuid::from_u128);
        let mut tracker = ImageTracker::default();
        assert!(tracker.apply(page(&[a, b])).is_empty());
        assert!(tracker.apply(event(c, Some(Bytes::new()))).is_empty());
        assert_eq!(tracker.apply(event(a, None)), [a]);
        assert!(tracker.apply(event(a, None)).is_empty());
        assert!(tracker.apply(Update::Lost(Lost::Ended)).is_empty());
        assert_eq!(tracker.apply(page(&[c])), [b]);
    }
}
