//! The key files, each of which wraps the master key with one passphrase.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use rustic_core::{FileType, Id, repofile::KeyFile};

use super::{Brief as _, Repository, backend::Backend, id_of, lock::Purpose};

/// The key files that a change of the passphrase involves.
pub(crate) struct KeyChange {
    /// The keys that only the old passphrase opens.
    pub(crate) old: BTreeSet<Id>,
    pub(crate) new: Id,
    /// `None` if the repository already has the new key.
    new_file: Option<Bytes>,
}

impl Repository {
    /// Prepares a key for the new passphrase, without changing the repository.
    pub(crate) async fn plan_key_change(&self, old: &str, new: &str) -> Result<KeyChange> {
        let old_passphrase = old.trim().to_owned();
        let new_passphrase = new.trim().to_owned();
        self.run(move |this| {
            let backend = Backend::read_only(&this.files, None);
            let mut old = BTreeSet::new();
            let mut existing = None;
            let mut master_key = None;
            for id in backend.ids(FileType::Key)? {
                let file: KeyFile = serde_json::from_slice(&backend.read_intact(FileType::Key, &id)?)?;
                if file.key_from_password(&new_passphrase).is_ok() {
                    existing = Some(id);
                } else if let Ok(key) = file.key_from_password(&old_passphrase) {
                    master_key = Some(key);
                    old.insert(id);
                }
            }
            if let Some(new) = existing {
                return Ok(KeyChange { old, new, new_file: None });
            }
            let master_key = master_key.context("the old passphrase opens no key")?;
            let user = Some("photon".to_owned());
            let file = KeyFile::generate(master_key, &new_passphrase, None, user, true).brief()?;
            let data = serde_json::to_vec(&file)?;
            Ok(KeyChange { old, new: id_of(&data), new_file: Some(data.into()) })
        })
        .await
    }

    pub(crate) async fn add_key(&self, change: &KeyChange) -> Result<()> {
        let Some(file) = change.new_file.clone() else { return Ok(()) };
        self.run(move |this| this.lock(Purpose::Write)?.write_verified(FileType::Key, &file)).await
    }

    /// Deletes `keys` except for `retained`, which must be intact.
    pub(crate) async fn remove_keys(&self, keys: BTreeSet<Id>, retained: Id) -> Result<()> {
        self.run(move |this| {
            let backend = this.lock(Purpose::Delete)?;
            ensure!(backend.read_intact(FileType::Key, &retained).is_ok(), "the new key cannot be read");
            keys.iter().filter(|id| **id != retained).try_for_each(|id| backend.delete(FileType::Key, id))
        })
        .await
    }
}
