//! Keeps revoked tokens and access keys revoked across a restore in place.
//!
//! A revocation deletes the record, so a credential that only the backup has counts as revoked. The exception
//! is one that an earlier restore rolled back. These are noted, so that the restore can be undone.
//!
//! The image key is never rolled back, because it must match the nodes' `pki` directories, which stay.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use anyhow::Result;
use lightningstor_records::{
    layout::{ACCESS_KEYS, PROJECTS as KEY_COUNTS},
    records::AccessKeyRecord,
    resource_counts::{Kind, ProjectUsage},
};
use metadata_store::Entity;
use photon_projects::{
    DEFAULT_PROJECT, Editor, NAMESPACE, SYSTEM_PROJECT, StoredToken,
    layout::{NODE_COUNTER, PROJECT_COUNT, TOKEN_COUNT, TOKENS, control::ROLLED_BACK},
};
use serde::{Deserialize, Serialize};

use super::records::{self, Records, Stored, last_segment};
use crate::backup::stores::{Stores, describe};

/// Identifies an image key that has not moved to the system project yet.
const IMAGE_KEY_COMMENT: &str = "images of virtual machines";

/// The records of the access keys with which PlasmaVMC reaches its images.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ImageKeys(Records);

/// The record keys of the credentials that were not revoked.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Unrevoked(BTreeSet<String>);

/// Notes a credential that a restore removed. Its key ends with the credential's record key.
#[derive(Serialize, Deserialize)]
struct RolledBack {}

impl Entity for RolledBack {
    const KIND: &'static str = "RolledBackCredential";
    const SCHEMA: u32 = 1;
}

pub(super) enum Credential {
    Token(Box<StoredToken>),
    AccessKey { id: String, project: String, kind: Kind },
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(stored) => write!(f, "token {}", stored.token.name),
            Self::AccessKey { id, .. } => write!(f, "access key {id}"),
        }
    }
}

impl Unrevoked {
    pub(super) async fn read(live: &Stores<'_>) -> Result<Self> {
        let mut keys = credential_keys(live).await?;
        keys.extend(live.keys(ROLLED_BACK).await?.iter().map(|key| key.replacen(ROLLED_BACK, "/", 1)));
        Ok(Self(keys))
    }

    /// Adds the revocations made after an interruption, which are possible while the records are complete.
    pub(super) async fn refresh(&mut self, live: &Stores<'_>) -> Result<()> {
        // A namespace may be gone, or be empty because a restarted service has created it again.
        if describe(&live.flaredb, NAMESPACE).await?.is_none() {
            return Ok(());
        }
        let current = Self::read(live).await?;
        let counters = [
            (TOKENS, TOKEN_COUNT),
            (TOKENS, PROJECT_COUNT),
            (TOKENS, NODE_COUNTER),
            (ACCESS_KEYS, KEY_COUNTS),
        ];
        for (prefix, counter) in counters {
            if !live.keys(counter).await?.is_empty() {
                self.0.retain(|key| !key.starts_with(prefix) || current.0.contains(key));
            }
        }
        Ok(())
    }

    /// Returns the backup's credentials that were revoked since.
    pub(super) async fn revoked(&self, backup: &Stores<'_>) -> Result<Vec<Credential>> {
        let mut revoked = Vec::new();
        for (key, record) in backup.read::<AccessKeyRecord>(ACCESS_KEYS).await? {
            if !self.0.contains(&key) && !is_image_key(&record) {
                let id = last_segment(&key).to_owned();
                let kind = if record.is_viewers { Kind::ViewersKey } else { Kind::AccessKey };
                revoked.push(Credential::AccessKey { id, project: record.project, kind });
            }
        }
        for stored in Editor::new(backup.open(TOKENS).await?).stored_tokens().await? {
            if !self.0.contains(&format!("{TOKENS}{}", stored.sha256)) {
                revoked.push(Credential::Token(Box::new(stored)));
            }
        }
        Ok(revoked)
    }

    /// Notes the credentials that are newer than the backup.
    pub(super) async fn note_rolled_back(&self, restored: &Stores<'_>) -> Result<()> {
        let existing = credential_keys(restored).await?;
        let note = Stored::new(&RolledBack {})?;
        let notes = self.0.difference(&existing).map(|key| note.to_write(key.replacen('/', ROLLED_BACK, 1)));
        records::delete(restored, ROLLED_BACK, |_| true).await?;
        records::commit(restored, ROLLED_BACK, notes).await
    }
}

fn is_image_key(record: &AccessKeyRecord) -> bool {
    let is_unmoved =
        record.project == DEFAULT_PROJECT && record.comment == IMAGE_KEY_COMMENT && record.reader.is_none();
    record.project == SYSTEM_PROJECT || is_unmoved
}

impl ImageKeys {
    pub(super) async fn read(stores: &Stores<'_>) -> Result<Self> {
        let keys = stores.scan(ACCESS_KEYS, |record| {
            is_image_key(&record.decode()?).then(|| Stored::parse(&record.value)).transpose()
        });
        Ok(Self(keys.await?))
    }

    /// Follows a replacement after an interruption, unless the live records are gone.
    pub(super) async fn refresh(&mut self, live: &Stores<'_>) -> Result<()> {
        if describe(&live.flaredb, NAMESPACE).await?.is_some() {
            let current = Self::read(live).await?;
            if !current.0.is_empty() {
                *self = current;
            }
        }
        Ok(())
    }

    /// Deletes the replaced keys from the restored records, and adds their successors.
    pub(super) async fn apply(&self, restored: &Stores<'_>) -> Result<()> {
        let Self(earlier) = Self::read(restored).await?;
        let mut replaced = Vec::new();
        for (key, stored) in earlier.iter().filter(|(key, _)| !self.0.contains_key(*key)) {
            let project = stored.decode::<AccessKeyRecord>(key)?.project;
            replaced.push(Credential::AccessKey {
                id: last_segment(key).to_owned(),
                project,
                kind: Kind::AccessKey,
            });
        }
        revoke(restored, &replaced).await?;
        let mut writes = Vec::new();
        for (key, stored) in self.0.iter().filter(|(key, _)| !earlier.contains_key(*key)) {
            // Any other key would need quota. PlasmaVMC recreates it in the system project.
            if stored.decode::<AccessKeyRecord>(key)?.project == SYSTEM_PROJECT {
                writes.push(stored.to_write(key.clone()));
            }
        }
        records::commit(restored, ACCESS_KEYS, writes).await
    }
}

/// Deletes credentials from the restored records, and releases their quota.
pub(super) async fn revoke(restored: &Stores<'_>, revoked: &[Credential]) -> Result<()> {
    let editor = Editor::new(restored.open(TOKENS).await?);
    let mut key_ids = BTreeSet::new();
    let mut kinds_by_project = BTreeMap::<_, Vec<_>>::new();
    for credential in revoked {
        match credential {
            Credential::Token(stored) => editor.revoke_stored_token(stored).await?,
            Credential::AccessKey { id, project, kind } => {
                key_ids.insert(id.as_str());
                kinds_by_project.entry(project.as_str()).or_default().push(*kind);
            }
        }
    }
    records::delete(restored, ACCESS_KEYS, |key| key_ids.contains(last_segment(key))).await?;
    let release = |key: &str, usage: &mut ProjectUsage| {
        for kind in kinds_by_project.get(last_segment(key)).into_iter().flatten() {
            usage.decrement(*kind);
        }
    };
    records::edit(restored, KEY_COUNTS, release).await
}

async fn credential_keys(stores: &Stores<'_>) -> Result<BTreeSet<String>> {
    let mut keys = BTreeSet::from_iter(stores.keys(TOKENS).await?);
    keys.extend(stores.keys(ACCESS_KEYS).await?);
    Ok(keys)
}
