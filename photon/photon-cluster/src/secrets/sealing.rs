//! Edits the file of sealing keys. No edit removes or overwrites a key.

use std::collections::BTreeSet;

use photon_runtime::pki::sha256_hex;
use serde::{Deserialize, Serialize};

use super::SecretError;
use crate::CredentialStore;

pub(super) const FILE: &str = "sealing.toml";
/// Marks a key that only decrypts stored data. It is a comment, because earlier releases refuse new fields.
const RETIRED_PREFIX: &str = "# retired: ";
const FINGERPRINT_CHARS: usize = 16;

#[derive(Serialize, Deserialize)]
pub(super) struct SealingFile {
    /// The first key encrypts.
    #[serde(rename = "key")]
    pub(super) keys: Vec<NamedKey>,
    #[serde(skip)]
    retired: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct NamedKey {
    pub(super) name: String,
    pub(super) secret: String,
}

pub(super) fn fingerprint(secret: &str) -> String {
    sha256_hex(secret.as_bytes()).chars().take(FINGERPRINT_CHARS).collect()
}

impl SealingFile {
    pub(super) fn parse(text: &str) -> Result<Self, SecretError> {
        let file: Self = toml::from_str(text).map_err(|_quotes_secrets| SecretError::Invalid(FILE))?;
        let retired = text.lines().filter_map(|line| line.strip_prefix(RETIRED_PREFIX));
        Ok(Self { retired: retired.map(str::to_owned).collect(), ..file })
    }

    pub(super) fn edit(
        store: &CredentialStore,
        edit: impl FnOnce(&mut Self) -> Result<(), SecretError>,
    ) -> Result<(), SecretError> {
        let mut file = Self::parse(&store.read_edited(FILE)?)?;
        edit(&mut file)?;
        let mut text = toml::to_string(&file).map_err(|_quotes_secrets| SecretError::Invalid(FILE))?;
        text.extend(file.retired.iter().flat_map(|name| [RETIRED_PREFIX, name, "\n"]));
        Ok(store.write(FILE, text.as_bytes())?)
    }

    /// Appends a key. If another one has its name, it is kept under a longer name.
    pub(super) fn add(&mut self, name: &str, secret: &str) {
        if self.keys.iter().any(|key| key.secret == secret) {
            return;
        }
        let is_taken = self.keys.iter().any(|key| key.name == name);
        let name = if is_taken { format!("{name}-{}", fingerprint(secret)) } else { name.to_owned() };
        self.keys.push(NamedKey { name, secret: secret.to_owned() });
    }

    /// Makes the key `name` encrypt, and retires all others except `standby`.
    pub(super) fn select(&mut self, name: &str, standby: Option<&str>) -> Result<(), SecretError> {
        let accepted: Vec<_> = [name].into_iter().chain(standby).collect();
        if !accepted.iter().all(|name| self.keys.iter().any(|key| key.name == *name)) {
            return Err(SecretError::Waiting("the new sealing key"));
        }
        self.keys.sort_by_key(|key| key.name != name);
        let names = self.keys.iter().map(|key| key.name.clone());
        self.retired = names.filter(|name| !accepted.contains(&name.as_str())).collect();
        Ok(())
    }
}
