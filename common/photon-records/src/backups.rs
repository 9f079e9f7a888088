//! Backup holds: records by which a service knows that a backup may still need data that users delete.
//!
//! `photon backup` writes a hold into the service's namespace before it takes the snapshot, and removes it
//! with the backup. A service that runs short of space marks the hold as incomplete first, and only then
//! frees the data.

use metadata_store::{Entity, MetadataStore, StoreError, Version, encode, rewrite};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Allows for the delay between a hold and its snapshot, and for clock skew.
const MARGIN_MS: u64 = 15 * 60 * 1_000;

/// One backup's claim on deleted data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHold {
    /// The backup's name.
    pub name: String,
    /// Where the backup file was written.
    pub location: String,
    /// When the backup started.
    pub created_unix_ms: u64,
    /// The namespace's revision before the snapshot. Data deleted by then is not in the backup.
    pub revision: u64,
    /// True if the hold was released for lack of space, so that no data is retained for the backup.
    pub is_incomplete: bool,
}

impl Entity for BackupHold {
    const KIND: &'static str = "BackupHold";
    const SCHEMA: u32 = 1;
}

impl BackupHold {
    /// Whether the backup may refer to data that was deleted at revision `deleted_at`. If `data_id` is a
    /// UUIDv7, its timestamp gives the data's creation time, unless it is in the future.
    pub fn covers(&self, data_id: Uuid, deleted_at: Version) -> bool {
        let created_unix_ms =
            data_id.get_timestamp().map_or(0, |time| time.to_unix().0.saturating_mul(1_000));
        let is_misdated = created_unix_ms > crate::unix_ms() + MARGIN_MS;
        !self.is_incomplete
            && deleted_at.0 > self.revision
            && (is_misdated || created_unix_ms <= self.created_unix_ms + MARGIN_MS)
    }
}

/// The holds in one service's namespace.
#[derive(Debug)]
pub struct BackupHolds<'a> {
    store: &'a (dyn MetadataStore + 'static),
    prefix: String,
}

impl<'a> BackupHolds<'a> {
    /// Accesses the holds of the service whose keys start with `prefix`.
    pub fn new(store: &'a (dyn MetadataStore + 'static), prefix: &str) -> Self {
        Self { store, prefix: format!("{prefix}backups/") }
    }

    /// Returns all holds, oldest first, and the revision at which they were read.
    pub async fn list(&self) -> Result<(Vec<BackupHold>, Version), StoreError> {
        let mut holds = Vec::<BackupHold>::new();
        let mut records = self.store.stream_under(&self.prefix);
        while let Some(record) = records.try_next().await? {
            let mut hold: BackupHold = record.decode()?;
            // A hold's record is always newer than its `revision`, unless it was copied from a store with
            // higher revisions. Such a revision cannot be compared with this store's, so the hold covers
            // all deletions.
            if hold.revision >= record.version.0 {
                hold.revision = 0;
            }
            holds.push(hold);
        }
        holds.sort_by_key(|hold| hold.created_unix_ms);
        Ok((holds, records.revision()))
    }

    /// Creates a hold that retains data deleted from now on.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if the name is taken, or another store error.
    pub async fn create(&self, name: &str, location: &str, created_unix_ms: u64) -> Result<(), StoreError> {
        let key = self.key(name);
        let (_, Version(revision)) = self.list().await?;
        let name = name.to_owned();
        let location = location.to_owned();
        let hold = BackupHold { name, location, created_unix_ms, revision, is_incomplete: false };
        self.store.create(&key, encode(&hold)?).await.map(drop)
    }

    /// Marks a hold as incomplete. Call this before freeing the backup's data.
    pub async fn mark_incomplete(&self, name: &str) -> Result<(), StoreError> {
        let Some(record) = self.store.get(&self.key(name), Version::ABSENT).await? else { return Ok(()) };
        let hold = BackupHold { is_incomplete: true, ..record.decode()? };
        let value = rewrite(&record.key, &hold, &record.value)?;
        match self.store.compare_and_set(&record.key, record.version, value).await {
            // A full database accepts only deletions. A backup without a hold is also shown as incomplete.
            Err(StoreError::NoSpace { .. }) => self.remove(name).await,
            result => result.map(drop),
        }
    }

    /// Removes a hold, if it exists.
    pub async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let Some(record) = self.store.get(&self.key(name), Version::ABSENT).await? else { return Ok(()) };
        self.store.compare_and_delete(&record.key, record.version).await.map(drop)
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
        let store = crate::fixtures::store(&dir).await;
        let holds = BackupHolds::new(&store, "/shop/");
        let copied_hold = BackupHold {
            name: "copied".to_owned(),
            location: String::new(),
            created_unix_ms: 1,
            revision: 1 << 40,
            is_incomplete: false,
        };
        let version = store.create(&holds.key("copied"), encode(&copied_hold).unwrap()).await.unwrap();
        holds.create("local", "", 2).await.unwrap();

        let (listed_holds, revision) = holds.list().await.unwrap();

        assert!(listed_holds[0].covers(Uuid::new_v4(), revision.next()));
        assert_eq!(listed_holds[1].revision, version.0);
    }

    #[test]
    fn hold_covers_data_created_before_and_deleted_after() {
        let name = String::new();
        let location = String::new();
        let data_id = Uuid::now_v7();
        let hold =
            BackupHold { name, location, created_unix_ms: unix_ms(), revision: 7, is_incomplete: false };
        assert!(hold.covers(data_id, Version(8)));
        assert!(!hold.covers(data_id, Version(7)));
        let older = BackupHold { created_unix_ms: unix_ms() - 2 * MARGIN_MS, ..hold.clone() };
        assert!(!older.covers(data_id, Version(8)));
        assert!(older.covers(Uuid::new_v4(), Version(8)), "data of unknown age is covered");
        let misdated = uuid::Builder::from_unix_timestamp_millis(unix_ms() + 2 * MARGIN_MS, &[0; 10]);
        assert!(older.covers(misdated.into_uuid(), Version(8)));
        assert!(!BackupHold { is_incomplete: true, ..hold }.covers(data_id, Version(8)));
    }
}
