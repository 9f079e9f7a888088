//! A database's identity: a random id in an ordinary record of each namespace.
//!
//! Snapshots, backups, migrations and copies therefore carry it along on every backend. The key is in a
//! directory that earlier releases neither count as a resource nor decode.

use std::time::{SystemTime, UNIX_EPOCH};

use flaredb_proto::limits::REVISION_GAP;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::contents::Contents;
use crate::{Backend, Entity, MetadataStore, Namespace, StoreError, Version, encode};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(super) id: String,
    created_unix_ms: u64,
    /// When `photon restore` last wrote the records, or 0.
    #[serde(default)]
    restored_unix_ms: u64,
}

impl Entity for Identity {
    const KIND: &'static str = "DatabaseIdentity";
    const SCHEMA: u32 = 1;
}

/// The evidence of which database a store is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Evidence {
    Identified(Identity),
    /// The records come from a snapshot that is older than the identity.
    Restored,
    /// The store has neither an identity nor restored records.
    Unidentified,
}

/// Returns the key of the record that identifies a namespace's database.
pub fn identity_key(namespace: Namespace) -> String {
    format!("{}cluster/identity", namespace.prefix)
}

/// Declares that a restore has written these records, so that processes accept them in place of the database
/// that they used before.
///
/// # Errors
/// If the identity cannot be read or written.
pub async fn mark_restored(store: &dyn MetadataStore, namespace: Namespace) -> Result<(), StoreError> {
    let key = identity_key(namespace);
    let record = store.get(&key, Version::ABSENT).await?;
    let version = record.as_ref().map_or(Version::ABSENT, |record| record.version);
    let identity = record.map_or_else(|| Ok(Identity::random()), |record| record.decode())?;
    let restored = Identity { restored_unix_ms: now_unix_ms(), ..identity };
    store.compare_and_set(&key, version, encode(&restored)?).await.map(drop)
}

impl Identity {
    pub(super) fn random() -> Self {
        Self { id: Uuid::new_v4().simple().to_string(), created_unix_ms: now_unix_ms(), restored_unix_ms: 0 }
    }

    /// Returns `None` also if the namespace does not exist.
    pub(super) async fn read(
        store: &dyn MetadataStore,
        namespace: Namespace,
    ) -> Result<Option<Self>, StoreError> {
        match store.get(&identity_key(namespace), Version::ABSENT).await {
            Err(StoreError::NotFound { .. }) => Ok(None),
            result => result?.map(|record| record.decode()).transpose(),
        }
    }

    /// Gives the store this identity unless it has one, and returns the stored one. Returns `None` if the
    /// store accepts no writes, which must not keep a service from starting.
    pub(super) async fn assign(
        self,
        store: &dyn MetadataStore,
        namespace: Namespace,
    ) -> Result<Option<Self>, StoreError> {
        match store.create(&identity_key(namespace), encode(&self)?).await {
            Ok(_) => Ok(Some(self)),
            Err(StoreError::Conflict(_)) => Self::read(store, namespace).await,
            Err(error @ (StoreError::NoSpace { .. } | StoreError::Denied { .. })) => {
                tracing::warn!(%error, namespace = namespace.name, "cannot give the database an identity yet");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Whether a process that used this database may continue with the other.
    pub(super) fn accepts(&self, evidence: &Evidence) -> bool {
        match evidence {
            Evidence::Identified(other) => {
                let known_since_ms = self.created_unix_ms.max(self.restored_unix_ms);
                other.id == self.id || other.restored_unix_ms > known_since_ms
            }
            Evidence::Restored => true,
            Evidence::Unidentified => false,
        }
    }
}

impl Evidence {
    pub(super) async fn read(
        store: &dyn MetadataStore,
        namespace: Namespace,
        backend: Backend,
    ) -> Result<Self, StoreError> {
        if let Some(identity) = Identity::read(store, namespace).await? {
            return Ok(Self::Identified(identity));
        }
        match Contents::read(store, namespace).await {
            Err(StoreError::NotFound { .. }) => Ok(Self::Unidentified),
            result => Ok(Self::from_contents(result?, backend)),
        }
    }

    /// FlareDB's restore raises the revision, which tells it from writes to an empty cluster. The other
    /// backends may be restored without a trace, so their resources must suffice.
    fn from_contents(contents: Contents, backend: Backend) -> Self {
        let is_renewed = contents.has_records && contents.revision.0 >= REVISION_GAP;
        if is_renewed || (contents.has_resources && backend != Backend::Flaredb) {
            Self::Restored
        } else {
            Self::Unidentified
        }
    }
}

fn now_unix_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;

    fn identity(id: &str, created_unix_ms: u64, restored_unix_ms: u64) -> Identity {
        Identity { id: id.to_owned(), created_unix_ms, restored_unix_ms }
    }

    #[test]
    fn another_identity_is_accepted_only_after_a_later_restore() {
        let known = identity("a", 10, 20);
        for (other, is_accepted) in [
            (identity("a", 10, 0), true),
            (identity("b", 30, 0), false),
            (identity("b", 5, 20), false),
            (identity("b", 5, 21), true),
        ] {
            assert_eq!(known.accepts(&Evidence::Identified(other.clone())), is_accepted, "{other:?}");
        }
    }

    #[test]
    fn writes_to_an_empty_flaredb_are_not_a_restore() {
        for (backend, has_resources, revision, expected) in [
            (Backend::Flaredb, true, 7, Evidence::Unidentified),
            (Backend::Flaredb, true, REVISION_GAP, Evidence::Restored),
            (Backend::Flaredb, false, REVISION_GAP, Evidence::Unidentified),
            (Backend::Chainfire, true, 7, Evidence::Restored),
            (Backend::Chainfire, false, 7, Evidence::Unidentified),
        ] {
            let contents =
                Contents { has_records: has_resources, has_resources, revision: Version(revision) };
            assert_eq!(Evidence::from_contents(contents, backend), expected, "{backend:?} {contents:?}");
        }
    }

    #[test]
    fn stored_encoding_is_stable() {
        let stored = br#"{"kind":"DatabaseIdentity","schema":1,"record":{"id":"a","created_unix_ms":1,"restored_unix_ms":2}}"#;
        assert_eq!(encode(&identity("a", 1, 2)).unwrap(), &stored[..]);
        assert_eq!(decode::<Identity>("key", stored).unwrap(), identity("a", 1, 2));
    }
}
