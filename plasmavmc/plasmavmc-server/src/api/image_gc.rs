//! Garbage collection of deleted images' data.
//!
//! The record of an image that was deleted stays for as long as anything is made of it, and with it the data, which machines may still
//! need. Whoever takes the last of that away need not know: each process follows the records, and deletes what none stands for any more.
//! That several do is no harm.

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

/// Pauses after attempts that have failed. Object storage may be away for some minutes.
const PAUSES_S: [u64; 6] = [1, 5, 15, 30, 60, 120];

/// The images that there are.
#[derive(Debug, Default)]
struct Known {
    there: BTreeSet<Uuid>,
    /// Of a list that is not complete.
    listed: BTreeSet<Uuid>,
}

/// Follows the records of images for as long as it is polled.
pub(crate) async fn clear(images: Images, store: ServiceStore) {
    let mut follow = Follow::new(Arc::new(store), keys::all(Kind::Image, None));
    let mut known = Known::default();
    loop {
        for gone in known.take(follow.next().await) {
            delete(&images, gone).await;
        }
    }
}

/// Deletes the data of an image that has no record. If object storage is away, that may take minutes.
pub(super) async fn delete(images: &Images, id: Uuid) {
    for pause_s in PAUSES_S {
        let Err(error) = images.delete(id).await else { return };
        tracing::warn!(image = %id, error = %chain(&error), "could not remove a deleted image's data from object storage");
        sleep(Duration::from_secs(pause_s)).await;
    }
}

impl Known {
    /// Takes over what has happened; returns the images that are gone since.
    fn take(&mut self, update: Update) -> Vec<Uuid> {
        match update {
            Update::Page(Page { records, next, .. }) => {
                self.listed.extend(records.iter().filter_map(|found| keys::id_of(&found.key)));
                if next.is_some() {
                    return Vec::new();
                }
                let before = mem::replace(&mut self.there, mem::take(&mut self.listed));
                before.difference(&self.there).copied().collect()
            }
            Update::Revision(Revision { events, .. }) => {
                events.into_iter().filter_map(|event| self.gone(&event)).collect()
            }
            Update::Lost(_why) => {
                self.listed.clear();
                Vec::new()
            }
        }
    }

    fn gone(&mut self, Event { key, value, .. }: &Event) -> Option<Uuid> {
        let id = keys::id_of(key)?;
        if value.is_some() {
            self.there.insert(id);
            return None;
        }
        self.there.remove(&id).then_some(id)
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
    fn data_goes_after_the_record_also_if_nobody_has_seen_that_go() {
        let [a, b, c] = [1, 2, 3].map(Uuid::from_u128);
        let mut known = Known::default();
        assert!(known.take(page(&[a, b])).is_empty());
        assert!(known.take(event(c, Some(Bytes::new()))).is_empty());
        assert_eq!(known.take(event(a, None)), [a]);
        assert!(known.take(event(a, None)).is_empty());
        assert!(known.take(Update::Lost(Lost::Ended)).is_empty());
        assert_eq!(known.take(page(&[c])), [b]);
    }
}
