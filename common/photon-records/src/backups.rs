//! Backup holds: records by which a service knows that a backup may still need data that users delete.
//!
//! `photon backup` writes a hold into the service's namespace before it takes the snapshot, and removes it with the backup. A service that
//! runs short of space marks the hold as incomplete first, and only then frees the data.

use metadata_store::{Entity, MetadataStore, StoreError, Version, encode, rewrite};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Allows for the time between a hold and its snapshot, and for clocks that differ.
const MARGIN_MS: u64 = 15 * 60 * 1_000;

/// One backup's claim on deleted data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHold {
    /// The backup's name.
    pub name: String,
    /// Where its file was written.
    pub location: String,
    /// When it was begun.
    pub created_unix_ms: u64,
    /// The namespace's revision before the snapshot. What was deleted by then is not in the backup.
    pub revision: u64,
    /// Its data was given up for lack of space, and nothing is kept for it any more.
    pub is_incomplete: bool,
}

impl Entity for BackupHold {
    const KIND: &'static str = "BackupHold";
    const SCHEMA: u32 = 1;
}

impl BackupHold {
    /// Whether the backup may refer to data that was deleted at this revision. A UUID of version 7 tells when the data was created.
    pub fn covers(&self, data: Uuid, deleted: Version) -> bool {
        let created_unix_ms = data.get_timestamp().map_or(0, |time| time.to_unix().0.saturating_mul(1_000));
        !self.is_incomplete
            && deleted.0 > self.revision
            && created_unix_ms <= self.created_unix_ms + MARGIN_MS
    }
}

/// The holds in one service's namespace.
#[derive(Debug)]
pub struct BackupHolds<'a> {
    store: &'a (dyn MetadataStore + 'static),
    prefix: String,
}

impl<'a> BackupHolds<'a> {
    /// Those of the service whose keys begin with `prefix`.
    pub fn new(store: &'a (dyn MetadataStore + 'static), prefix: &str) -> Self {
        Self { store, prefix: format!("{prefix}backups/") }
    }

    /// All holds, the oldest first, and the revision at which they were read.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn list(&self) -> Result<(Vec<BackupHold>, Version), StoreError> {
        let (mut holds, mut token) = (Vec::<BackupHold>::new(), None);
        loop {
            let page = self.store.scan(&self.prefix, 0, token.as_ref()).await?;
            for record in page.records {
                let mut hold: BackupHold = record.decode()?;
                // A hold is written after its revision, unless it came from a store with higher
                // revisions. Deletions here cannot be compared with those, so it covers them all.
                if hold.revision >= record.version.0 {
                    hold.revision = 0;
                }
                holds.push(hold);
            }
            token = page.next;
            if token.is_none() {
                holds.sort_by_key(|hold| hold.created_unix_ms);
                return Ok((holds, page.revision));
            }
        }
    }

    /// Keeps whatever is deleted from now on for a new backup.
    ///
    /// # Errors
    /// Those of the store; a conflict if the name is taken.
    pub async fn create(&self, name: &str, location: &str, created_unix_ms: u64) -> Result<(), StoreError> {
        let (key, revision) = (self.key(name), self.list().await?.1.0);
        let (name, location) = (name.to_owned(), location.to_owned());
        let hold = BackupHold { name, location, created_unix_ms, revision, is_incomplete: false };
        self.store.create(&key, encode(&hold)?).await.map(drop)
    }

    /// Notes that the backup's data is about to be freed.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn mark_incomplete(&self, name: &str) -> Result<(), StoreError> {
        let Some(found) = self.store.get(&self.key(name), Version::ABSENT).await? else { return Ok(()) };
        let hold = BackupHold { is_incomplete: true, ..found.decode()? };
        let value = rewrite(&found.key, &hold, &found.value)?;
        match self.store.compare_and_set(&found.key, found.version, value).await {
            // A full database takes only deletions. A backup without a hold is shown as incomplete too.
            Err(StoreError::NoSpace { .. }) => self.remove(name).await,
            written => written.map(drop),
        }
    }

    /// Ends a hold, if there is one.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let Some(found) = self.store.get(&self.key(name), Version::ABSENT).await? else { return Ok(()) };
        self.store.compare_and_delete(&found.key, found.version).await.map(drop)
    }

    fn key(&self, name: &str) -> String {
        [&self.prefix, name].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix_ms;

    #[tokio::test]
    async fn hold_from_a_store_with_higher_revisions_covers_new_deletions() {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::examples::store(&dir).await;
        let holds = BackupHolds::new(&store, "/shop/");
        let copied = BackupHold {
            name: "copied".to_owned(),
            location: String::new(),
            created_unix_ms: 1,
            revision: 1 << 40,
            is_incomplete: false,
        };
        let version = store.create(&holds.key("copied"), encode(&copied).unwrap()).await.unwrap();
        holds.create("local", "", 2).await.unwrap();

        let (listed, revision) = holds.list().await.unwrap();

        assert!(listed[0].covers(Uuid::new_v4(), revision.next()));
        assert_eq!(listed[1].revision, version.0);
    }

    #[test]
    fn hold_covers_what_was_created_before_it_and_deleted_after_it() {
        let (name, location, data) = (String::new(), String::new(), Uuid::now_v7());
        let hold =
            BackupHold { name, location, created_unix_ms: unix_ms(), revision: 7, is_incomplete: false };
        assert!(hold.covers(data, Version(8)));
        assert!(!hold.covers(data, Version(7)));
        let older = BackupHold { created_unix_ms: unix_ms() - 2 * MARGIN_MS, ..hold.clone() };
        assert!(!older.covers(data, Version(8)));
        assert!(older.covers(Uuid::new_v4(), Version(8)), "its age is unknown");
        assert!(!BackupHold { is_incomplete: true, ..hold }.covers(data, Version(8)));
    }
}
