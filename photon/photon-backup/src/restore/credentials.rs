//! Keeps revoked tokens and access keys revoked across a restore in place.
//!
//! A revocation deletes the record, so a credential that only the backup has counts as revoked. The exception
//! is one that an earlier restore rolled back. These are noted, so that the restore can be undone.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use photon_projects::{Editor, NAMESPACE, SYSTEM_PROJECT};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::records::{Records, edit, last_segment, read};
use crate::backup::stores::{Stores, describe};

const TOKENS: &str = "/photon/tokens/";
const ACCESS_KEYS: &str = "/lightningstor/access-keys/";
const KEY_COUNTS: &str = "/lightningstor/projects/";
/// Followed by the credential's record key, without its first slash.
const ROLLED_BACK: &str = "/control/restores/rolled-back/";

/// The record keys of the credentials that were not revoked.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Unrevoked(BTreeSet<String>);

impl Unrevoked {
    pub(super) async fn read(live: &Stores<'_>) -> Result<Self> {
        let rolled_back = read(live, ROLLED_BACK, |_| Some(Value::Null)).await?;
        let mut keys: BTreeSet<_> = read_credentials(live).await?.into_keys().collect();
        keys.extend(rolled_back.keys().map(|key| key.replacen(ROLLED_BACK, "/", 1)));
        Ok(Self(keys))
    }

    /// Adds the revocations made after an interruption, which are possible while the records are complete.
    pub(super) async fn refresh(&mut self, live: &Stores<'_>) -> Result<()> {
        // A namespace may be gone, or be empty because a restarted service has created it again.
        if describe(&live.flaredb, NAMESPACE).await?.is_none() {
            return Ok(());
        }
        let current = Self::read(live).await?;
        for (prefix, counters) in [(TOKENS, "/photon/counts/"), (ACCESS_KEYS, KEY_COUNTS)] {
            if !read(live, counters, |_| Some(Value::Null)).await?.is_empty() {
                self.0.retain(|key| !key.starts_with(prefix) || current.0.contains(key));
            }
        }
        Ok(())
    }

    /// Returns the backup's credentials that were revoked since.
    pub(super) async fn revoked(&self, backup: &Stores<'_>) -> Result<Records> {
        let mut credentials = read_credentials(backup).await?;
        credentials.retain(|key, record| !self.0.contains(key) && record["project"] != SYSTEM_PROJECT);
        Ok(credentials)
    }

    /// Notes the credentials that are newer than the backup.
    pub(super) async fn note_rolled_back(&self, restored: &Stores<'_>) -> Result<()> {
        let credentials = read_credentials(restored).await?;
        let note = json!({"kind": "RolledBackCredential", "schema": 1, "record": {}});
        let newer = self.0.iter().filter(|key| !credentials.contains_key(*key));
        let notes = newer.map(|key| (key.replacen('/', ROLLED_BACK, 1), note.clone()));
        edit(restored, ROLLED_BACK, |records| *records = notes.collect()).await
    }
}

/// Returns a credential's kind and public name.
pub(super) fn label(key: &str, record: &Value) -> String {
    match token_name(key, record) {
        Some(name) => format!("token {name}"),
        None => format!("access key {}", last_segment(key)),
    }
}

/// Deletes credentials from the restored records, and releases their quota.
pub(super) async fn revoke(restored: &Stores<'_>, revoked: &Records) -> Result<()> {
    let editor = Editor::new(restored.open(TOKENS).await?);
    let mut keys_by_project = BTreeMap::<_, Vec<_>>::new();
    for (key, record) in revoked {
        match token_name(key, record) {
            Some(name) => editor.revoke_token(name).await?,
            None => keys_by_project
                .entry(record["project"].as_str().unwrap_or_default())
                .or_default()
                .push(record),
        }
    }
    edit(restored, ACCESS_KEYS, |keys| keys.retain(|key, _| !revoked.contains_key(key))).await?;
    let release = |projects: &mut Records| {
        for (project, usage) in projects {
            for key in keys_by_project.get(last_segment(project)).into_iter().flatten() {
                decrement(usage, "/record/access_keys/count");
                if key["is_viewers"] == true {
                    decrement(usage, "/record/viewers_keys");
                }
            }
        }
    };
    edit(restored, KEY_COUNTS, release).await
}

fn token_name<'a>(key: &str, record: &'a Value) -> Option<&'a str> {
    record["name"].as_str().filter(|_| key.starts_with(TOKENS))
}

fn decrement(record: &mut Value, pointer: &str) {
    if let Some(count) = record.pointer_mut(pointer) {
        *count = count.as_u64().unwrap_or_default().saturating_sub(1).into();
    }
}

async fn read_credentials(stores: &Stores<'_>) -> Result<Records> {
    let fields = |mut credential: Value| Some(credential["record"].take());
    let mut credentials = read(stores, TOKENS, fields).await?;
    credentials.extend(read(stores, ACCESS_KEYS, fields).await?);
    Ok(credentials)
}
