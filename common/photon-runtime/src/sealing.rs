//! Encrypts stored secrets with a cloud-wide key, so that reading a database or its backup does not reveal
//! them.
//!
//! Every process that stores secrets has the key file. The first key encrypts, and the others only decrypt
//! older secrets. A sealed secret includes the name of its key and is bound to its purpose.
//!
//! A line `# retired: NAME` marks a key that may have leaked. It still decrypts stored secrets, but no longer
//! authenticates values that clients present. It is a comment because older releases reject unknown fields.

use std::{
    fmt,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    path::Path,
    str::FromStr,
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use photon_dial::FollowedFile;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk, Salt},
};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::{
    config::{ConfigError, toml_problem},
    reload::{follow_error, watch_files},
    secret::Secret,
    text::NOT_UTF8,
};

const KEY_BYTES: usize = 32;
const RETIRED_PREFIX: &str = "# retired:";

/// The named keys that encrypt stored secrets.
#[derive(Clone)]
pub struct SealingKeys(Source);

#[derive(Clone)]
enum Source {
    Text(Arc<Keyring>),
    File(Arc<FollowedFile<Keyring>>),
}

/// One version of the key file.
struct Keyring {
    keys: Vec<(String, LessSafeKey)>,
    /// The first key's text, for key derivation.
    first: Secret,
    retired: Vec<String>,
    fingerprint: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    key: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    secret: Secret,
}

/// An error from sealing or opening a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SealingError {
    /// The key that sealed the secret is not in the key file.
    #[error("it is sealed under the key {0:?}, which the file of sealing keys does not have")]
    NoKey(String),
    /// The ciphertext was modified, or was sealed for a different purpose.
    #[error("it failed authentication with the sealing key")]
    Changed,
    /// The system's random number generator failed.
    #[error("the system's random number generator failed")]
    Random,
}

impl SealingKeys {
    /// Reads the key file configured under `key`. The keys follow later changes of the file.
    ///
    /// # Errors
    /// If the file is unreadable or invalid, or has no keys.
    pub fn read(key: &'static str, path: &Path) -> Result<Self, ConfigError> {
        let file = FollowedFile::open(path, |bytes| str::from_utf8(bytes).or(Err(NOT_UTF8))?.parse());
        Ok(Self(Source::File(file.map_err(|error| follow_error(key, path, error))?)))
    }

    fn keyring(&self) -> Arc<Keyring> {
        match &self.0 {
            Source::Text(keyring) => Arc::clone(keyring),
            Source::File(file) => file.current(),
        }
    }

    /// Encrypts a secret. `purpose` identifies the secret and its owner, and the same value is required to
    /// decrypt it.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn seal(&self, purpose: &str, secret: &str) -> Result<String, SealingError> {
        let keyring = self.keyring();
        let Some((name, key)) = keyring.keys.first() else { return Err(SealingError::NoKey(String::new())) };
        let mut sealed = Vec::with_capacity(NONCE_LEN + secret.len() + AES_256_GCM.tag_len());
        sealed.extend(rand::random::<[u8; NONCE_LEN]>());
        let nonce = Nonce::try_assume_unique_for_key(&sealed).map_err(|_length| SealingError::Random)?;
        let mut text = secret.as_bytes().to_vec();
        let result = key.seal_in_place_append_tag(nonce, Aad::from(purpose), &mut text);
        result.map_err(|_unspecified| SealingError::Changed)?;
        sealed.extend(text);
        Ok(format!("{name}.{}", URL_SAFE_NO_PAD.encode(sealed)))
    }

    /// Decrypts a secret that was sealed for `purpose`.
    ///
    /// # Errors
    /// If its key is missing, or authentication fails.
    pub fn open(&self, purpose: &str, sealed: &str) -> Result<Secret, SealingError> {
        let (name, text) = sealed.rsplit_once('.').ok_or(SealingError::Changed)?;
        let keyring = self.keyring();
        let key = keyring.keys.iter().find(|(key_name, _)| key_name == name);
        let (_, key) = key.ok_or_else(|| SealingError::NoKey(name.to_owned()))?;
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_malformed| SealingError::Changed)?;
        // Decryption happens in place, so wipe the buffer afterwards.
        let mut bytes = Zeroizing::new(bytes);
        let (nonce, secret) = bytes.split_at_mut_checked(NONCE_LEN).ok_or(SealingError::Changed)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_length| SealingError::Changed)?;
        let plaintext = key.open_in_place(nonce, Aad::from(purpose), secret);
        let plaintext = plaintext.map_err(|_unspecified| SealingError::Changed)?;
        let text = std::str::from_utf8(plaintext).map_err(|_bytes| SealingError::Changed)?;
        Ok(Secret::new(text))
    }

    /// Like [`SealingKeys::open`], for a value that a client presents as proof, such as a session token.
    ///
    /// # Errors
    /// Also if its key is retired.
    pub fn open_presented(&self, purpose: &str, sealed: &str) -> Result<Secret, SealingError> {
        let (name, _) = sealed.rsplit_once('.').ok_or(SealingError::Changed)?;
        if self.keyring().retired.iter().any(|retired| retired == name) {
            return Err(SealingError::Changed);
        }
        self.open(purpose, sealed)
    }

    /// Returns a value that differs after a key was added, removed or moved, for callers that cache results.
    pub fn fingerprint(&self) -> u64 {
        self.keyring().fingerprint
    }

    /// Calls `changed` once, and then whenever the key file changes. Never returns.
    pub async fn watch(self, mut changed: impl FnMut()) {
        let Source::File(file) = self.0 else {
            changed();
            return std::future::pending().await;
        };
        let reload = || {
            file.latest();
            changed();
        };
        watch_files(&[file.path()], reload).await;
    }

    /// Derives a key for data that is not stored (HKDF, RFC 5869). All processes with the same key file get
    /// the same result, and keys for different purposes are independent. Only the first sealing key is used,
    /// so adding a new one rotates all derived keys.
    pub fn derive(&self, purpose: &str) -> Prk {
        Salt::new(HKDF_SHA256, purpose.as_bytes()).extract(self.keyring().first.expose().as_bytes())
    }
}

/// Prepends a new random key to the text of a key file, making it the key that seals new secrets.
///
/// # Errors
/// If `text` is not a valid key file, or already has a key with that name.
pub fn add_sealing_key(text: &str, name: &str) -> Result<String, String> {
    let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; KEY_BYTES]>());
    let gap = if text.is_empty() { "" } else { "\n" };
    let new_text = format!("[[key]]\nname = {}\nsecret = \"{secret}\"\n{gap}{text}", toml::Value::from(name));
    new_text.parse::<SealingKeys>().map(|_keys| new_text)
}

impl FromStr for SealingKeys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self(Source::Text(Arc::new(text.parse()?))))
    }
}

impl FromStr for Keyring {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let file: File = toml::from_str(text).map_err(|error| toml_problem(text, &error))?;
        let Some(first) = file.key.first().map(|entry| entry.secret.clone()) else {
            return Err("it has no keys".to_owned());
        };
        let mut keys: Vec<(String, LessSafeKey)> = Vec::new();
        for Entry { name, secret } in file.key {
            if keys.iter().any(|(key_name, _)| *key_name == name) {
                return Err(format!("two keys are named {name:?}; names must be unique"));
            }
            let bytes = URL_SAFE_NO_PAD.decode(secret.expose()).ok();
            let key = bytes.and_then(|bytes| UnboundKey::new(&AES_256_GCM, &bytes).ok());
            let key =
                key.ok_or_else(|| format!("the secret of key {name:?} is not {KEY_BYTES} bytes in Base64"))?;
            keys.push((name, LessSafeKey::new(key)));
        }
        let retired = text.lines().filter_map(|line| line.trim().strip_prefix(RETIRED_PREFIX));
        let retired = retired.map(|name| name.trim().to_owned()).collect();
        let fingerprint = BuildHasherDefault::<DefaultHasher>::default().hash_one(text);
        Ok(Self { keys, first, retired, fingerprint })
    }
}

impl fmt::Debug for SealingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keyring().keys.iter().map(|(name, _)| name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> SealingKeys {
        text.parse().unwrap()
    }

    #[test]
    fn open_requires_matching_key_purpose_and_ciphertext() {
        let old = add_sealing_key("", "first").unwrap();
        let sealed = keys(&old).seal("access key A", "s3cret").unwrap();
        assert!(sealed.starts_with("first.") && !sealed.contains("s3cret"));
        let new = add_sealing_key(&old, "second").unwrap();
        assert_eq!(keys(&new).open("access key A", &sealed).unwrap().expose(), "s3cret");
        assert!(keys(&new).seal("access key A", "s3cret").unwrap().starts_with("second."));
        assert_eq!(keys(&new).open("access key B", &sealed), Err(SealingError::Changed));
        let mut tampered = sealed.clone();
        let last = if tampered.pop() == Some('A') { 'B' } else { 'A' };
        tampered.push(last);
        assert_eq!(keys(&new).open("access key A", &tampered), Err(SealingError::Changed));
        let other = add_sealing_key("", "other").unwrap();
        assert_eq!(keys(&other).open("access key A", &sealed), Err(SealingError::NoKey("first".to_owned())));
    }

    #[test]
    fn derived_key_depends_on_purpose_and_first_key() {
        let derive = |text: &str, purpose: &str| {
            let mut bytes = [0; KEY_BYTES];
            keys(text).derive(purpose).expand(&[], HKDF_SHA256).unwrap().fill(&mut bytes).unwrap();
            bytes
        };
        let old = add_sealing_key("", "first").unwrap();
        assert_eq!(derive(&old, "tickets"), derive(&old, "tickets"));
        assert_ne!(derive(&old, "tickets"), derive(&old, "cookies"));
        assert_ne!(derive(&old, "tickets"), derive(&add_sealing_key(&old, "second").unwrap(), "tickets"));
    }

    #[test]
    fn invalid_key_file_is_rejected_without_leaking_secret() {
        for (text, problem) in [
            ("key = []", "it has no keys"),
            (
                "[[key]]\nname = \"a\"\nsecret = \"c2hvcnQ\"",
                "the secret of key \"a\" is not 32 bytes in Base64",
            ),
        ] {
            assert_eq!(text.parse::<SealingKeys>().unwrap_err(), problem);
        }
        let key_file = add_sealing_key("", "a").unwrap();
        assert_eq!(
            add_sealing_key(&key_file, "a").unwrap_err(),
            "two keys are named \"a\"; names must be unique"
        );
    }

    #[test]
    fn keys_follow_each_phase_of_a_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sealing.toml");
        let old = add_sealing_key("", "first").unwrap();
        let new = add_sealing_key("", "key-2").unwrap();
        let by_old = keys(&old).seal("session", "a").unwrap();
        let by_new = keys(&new).seal("session", "b").unwrap();
        std::fs::write(&file, &old).unwrap();
        let followed = SealingKeys::read("keys", &file).unwrap();

        for (text, sealer, accepts_old) in [
            (format!("{old}{new}"), "first.", true),
            (format!("{new}{old}"), "key-2.", true),
            (format!("{new}{old}# retired: first\n"), "key-2.", false),
        ] {
            std::fs::write(&file, &text).unwrap();
            let started = std::time::Instant::now();
            while followed.fingerprint() != keys(&text).fingerprint() {
                assert!(started.elapsed().as_secs() < 30, "the file was not read again");
                std::thread::yield_now();
            }
            assert!(followed.seal("session", "c").unwrap().starts_with(sealer));
            assert_eq!(followed.open_presented("session", &by_old).is_ok(), accepts_old);
            followed.open_presented("session", &by_new).unwrap();
            followed.open("session", &by_old).unwrap();
        }
    }
}
