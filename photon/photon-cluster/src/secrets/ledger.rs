//! The file with a node's latest change of each secret, and the rules by which two of them merge.

use std::{collections::BTreeMap, fs};

use photon_join_proto::v1::File;
use photon_records::unix_ms;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Change, Kind, Replacement, SecretError};
use crate::{CredentialStore, credentials::file};

/// The ledger's file in the credential directory. A voter's contains the CA key.
pub const LEDGER_FILE: &str = "secrets.json";
/// Revoked tokens count too.
const ENTRIES_MAX: usize = 2_000;
/// How far another node's report can raise a counter. It keeps a faulty node from exhausting the counter.
const COUNTER_STEP_MAX: u64 = 100_000;

/// Orders the changes of one secret. The clock only decides between concurrent changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Version {
    counter: u64,
    /// When the operator asked for the change.
    pub started_unix_ms: u64,
    nonce: u32,
}

/// The version of each entry, by ID.
pub type Versions = BTreeMap<String, Version>;

/// A change with its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    version: Version,
    change: Change,
    /// Whether this node's files have the change.
    is_applied: bool,
}

impl Entry {
    fn lacks_private_part(&self) -> bool {
        matches!(&self.change, Change::Replacement(replacement) if replacement.lacks_private_part())
    }
}

/// The latest change of each secret, by ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    entries: BTreeMap<String, Entry>,
}

impl Ledger {
    /// Returns the latest replacement of a secret.
    pub fn replacement(&self, kind: Kind) -> Option<(Version, &Replacement)> {
        let entry = self.entries.get(kind.name())?;
        let Change::Replacement(replacement) = &entry.change else { return None };
        Some((entry.version, replacement))
    }

    /// Returns the CA that must sign this node's certificates before the last change of the CA is complete.
    pub(crate) fn pending_authority(&self) -> Option<String> {
        let (_, replacement) = self.replacement(Kind::Ca)?;
        (!self.entries.get(Kind::Ca.name())?.is_applied).then(|| replacement.active().shared.clone())
    }

    /// The version of an entry.
    pub fn version(&self, id: &str) -> Option<Version> {
        self.entries.get(id).map(|entry| entry.version)
    }

    /// The versions of all entries.
    pub fn versions(&self) -> Versions {
        self.versions_where(|_| true)
    }

    /// The versions that this node's files have.
    pub fn applied_versions(&self) -> Versions {
        self.versions_where(|entry| entry.is_applied)
    }

    /// The versions that this node need not fetch. A new voter still lacks the private parts.
    pub fn complete_versions(&self, is_voter: bool) -> Versions {
        self.versions_where(|entry| !is_voter || !entry.lacks_private_part())
    }

    /// Keeps the entries that a node with the `known` versions lacks.
    #[must_use]
    pub fn newer_than(mut self, known: &Versions) -> Self {
        self.entries.retain(|id, entry| known.get(id) < Some(&entry.version));
        self
    }

    /// Removes what only voters may have.
    #[must_use]
    pub fn for_worker(mut self) -> Self {
        for entry in self.entries.values_mut() {
            if let Change::Replacement(replacement) = &mut entry.change {
                replacement.old.private.clear();
                replacement.new.private.clear();
            }
        }
        self
    }

    /// Whether no secret was ever changed.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the ledger in the form in which nodes store it, unless it is empty.
    pub fn to_file(&self) -> Option<File> {
        (!self.is_empty()).then(|| json_file(LEDGER_FILE, self))
    }

    fn versions_where(&self, condition: impl Fn(&Entry) -> bool) -> Versions {
        let entries = self.entries.iter().filter(|(_, entry)| condition(entry));
        entries.map(|(id, entry)| (id.clone(), entry.version)).collect()
    }
}

/// The ledger, while no other process changes the credential directory.
#[derive(Debug)]
pub struct LockedLedger<'a> {
    pub(super) store: &'a CredentialStore,
    pub(super) ledger: Ledger,
    _lock: fs::File,
}

impl CredentialStore {
    /// Reads the ledger, which is empty until a secret is changed.
    pub fn ledger(&self) -> Result<Ledger, SecretError> {
        self.read_json(LEDGER_FILE)
    }

    /// Locks the directory and reads the ledger. The lock blocks the thread, so never await while holding it.
    pub fn lock_ledger(&self) -> Result<LockedLedger<'_>, SecretError> {
        let lock = self.lock()?;
        Ok(LockedLedger { store: self, ledger: self.ledger()?, _lock: lock })
    }

    pub(super) fn read_json<T: DeserializeOwned + Default>(
        &self,
        name: &'static str,
    ) -> Result<T, SecretError> {
        let Some(text) = self.read_optional(name)? else { return Ok(T::default()) };
        serde_json::from_str(&text).map_err(|_quotes_secrets| SecretError::Invalid(name))
    }
}

impl LockedLedger<'_> {
    /// Stores the entries of another node that supersede this node's.
    pub fn merge(&mut self, other: Ledger) -> Result<(), SecretError> {
        let rank = |entry: &Entry| (entry.version, !entry.lacks_private_part());
        for (id, entry) in other.entries {
            if self.ledger.entries.get(&id).map(rank) < Some(rank(&entry)) {
                self.ledger.entries.insert(id, Entry { is_applied: false, ..entry });
            }
        }
        self.save()
    }

    /// Stores the successor of the replacement at `version`, unless that was superseded. Voters that take
    /// the same step produce the same entry.
    pub fn advance(&mut self, version: Version, next: Replacement) -> Result<(), SecretError> {
        let entry = self.ledger.entries.get_mut(next.kind.name());
        if let Some(entry) = entry.filter(|entry| entry.version == version) {
            entry.version.counter += 1;
            entry.change = Change::Replacement(next);
            entry.is_applied = false;
        }
        self.save()
    }

    /// Stores an edited replacement, which wins over a concurrent step of the unedited one.
    pub fn amend(&mut self, replacement: Replacement) -> Result<(), SecretError> {
        let version =
            self.ledger.replacement(replacement.kind).map(|(version, _)| version).unwrap_or_default();
        let next_step = Version { counter: version.counter + 1, ..version };
        self.record(Change::Replacement(replacement), Some(next_step))?;
        self.save()
    }

    /// Applies the new entries to the files. One that fails does not hold up the others.
    pub fn apply(&mut self) -> Result<(), SecretError> {
        let mut outcome = Ok(());
        for entry in self.ledger.entries.values_mut().filter(|entry| !entry.is_applied) {
            let result = self.store.apply(&entry.change);
            entry.is_applied = result.is_ok();
            outcome = outcome.and(result);
        }
        self.save().and(outcome)
    }

    pub(super) fn contains(&self, change: &Change) -> bool {
        self.ledger.entries.contains_key(&change.id())
    }

    /// Adds a change that supersedes this node's entry, and also the version `seen` on another node.
    pub(super) fn record(&mut self, change: Change, seen: Option<Version>) -> Result<(), SecretError> {
        let entries = &mut self.ledger.entries;
        let id = change.id();
        let is_new_token =
            matches!(change, Change::Token { grant: Some(_), .. }) && !entries.contains_key(&id);
        if is_new_token && entries.len() >= ENTRIES_MAX {
            return Err(SecretError::Full(ENTRIES_MAX));
        }
        let own = entries.get(&id).map_or(0, |entry| entry.version.counter);
        let latest = seen.unwrap_or_default().counter.clamp(own, own + COUNTER_STEP_MAX);
        let version = Version { counter: latest + 1, started_unix_ms: unix_ms(), nonce: rand::random() };
        entries.insert(id, Entry { version, change, is_applied: false });
        Ok(())
    }

    pub(super) fn save(&self) -> Result<(), SecretError> {
        Ok(self.store.write_files(self.ledger.to_file().as_slice())?)
    }
}

pub(super) fn json_file(name: &str, value: &impl Serialize) -> File {
    // These types have only string keys, so their serialization cannot fail.
    file(name, serde_json::to_string_pretty(value).unwrap_or_default())
}
