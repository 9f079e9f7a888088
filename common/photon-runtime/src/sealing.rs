//! Secrets that are stored: sealed under a key of the cloud, so that nobody has them who reads a database or a backup of it.
//!
//! The keys are in a file that every process has which stores secrets. The first one seals; the others open what was sealed
//! before it was made. A sealed secret names its key, and can be opened only as what it was sealed as.

use std::{fmt, path::Path, str::FromStr};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk, Salt},
};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::{
    config::{ConfigError, toml_problem},
    read_text,
    secret::Secret,
};

const KEY_BYTES: usize = 32;

/// The keys that secrets are sealed under, and the first of them as the file has it.
pub struct SealingKeys(Vec<(String, LessSafeKey)>, Secret);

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

/// Why a secret cannot be sealed or opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SealingError {
    /// The file has no such key any more, or it never had.
    #[error("it is sealed under the key {0:?}, which the file of sealing keys does not have")]
    NoKey(String),
    /// It was changed, or belongs elsewhere.
    #[error("it failed authentication with the sealing key")]
    Changed,
    /// The system gives no random numbers.
    #[error("the system's random number generator failed")]
    Random,
}

impl SealingKeys {
    /// Reads the file that `key` of the configuration names.
    ///
    /// # Errors
    /// When it cannot be read, or has no keys.
    pub fn read(key: &'static str, path: &Path) -> Result<Self, ConfigError> {
        let text = read_text(path).map_err(|source| ConfigError::unreadable(key, path, source))?;
        text.parse().map_err(|problem: String| ConfigError::file(key, path, problem.trim_end(), None))
    }

    /// Seals a secret. `purpose` says what it is, and whose: it can be opened as nothing else.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn seal(&self, purpose: &str, secret: &str) -> Result<String, SealingError> {
        let Some((name, key)) = self.0.first() else { return Err(SealingError::NoKey(String::new())) };
        let mut sealed = Vec::with_capacity(NONCE_LEN + secret.len() + AES_256_GCM.tag_len());
        sealed.extend(rand::random::<[u8; NONCE_LEN]>());
        let nonce = Nonce::try_assume_unique_for_key(&sealed).map_err(|_length| SealingError::Random)?;
        let mut text = secret.as_bytes().to_vec();
        let done = key.seal_in_place_append_tag(nonce, Aad::from(purpose), &mut text);
        done.map_err(|_unspecified| SealingError::Changed)?;
        sealed.extend(text);
        Ok(format!("{name}.{}", URL_SAFE_NO_PAD.encode(sealed)))
    }

    /// Opens a secret that was sealed for this purpose.
    ///
    /// # Errors
    /// When its key is gone, or it is not what was sealed.
    pub fn open(&self, purpose: &str, sealed: &str) -> Result<Secret, SealingError> {
        let (name, text) = sealed.rsplit_once('.').ok_or(SealingError::Changed)?;
        let key = self.0.iter().find(|(known, _)| known == name);
        let (_, key) = key.ok_or_else(|| SealingError::NoKey(name.to_owned()))?;
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_malformed| SealingError::Changed)?;
        // It is opened in its place.
        let mut bytes = Zeroizing::new(bytes);
        let (nonce, secret) = bytes.split_at_mut_checked(NONCE_LEN).ok_or(SealingError::Changed)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_length| SealingError::Changed)?;
        let opened = key.open_in_place(nonce, Aad::from(purpose), secret);
        let opened = opened.map_err(|_unspecified| SealingError::Changed)?;
        let text = std::str::from_utf8(opened).map_err(|_bytes| SealingError::Changed)?;
        Ok(Secret::new(text))
    }

    /// A key for something that is not stored: every process with these keys comes to the same one (HKDF, RFC 5869). Each `purpose` has its
    /// own, and none tells anything of the others. They come from the first key alone, so a new one replaces them all.
    pub fn derive(&self, purpose: &str) -> Prk {
        Salt::new(HKDF_SHA256, purpose.as_bytes()).extract(self.1.expose().as_bytes())
    }
}

/// The text of a file of sealing keys with a new one before all others, which seals from now on.
///
/// # Errors
/// When the text is no such file, or has a key of that name.
pub fn add_sealing_key(text: &str, name: &str) -> Result<String, String> {
    let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; KEY_BYTES]>());
    let gap = if text.is_empty() { "" } else { "\n" };
    let longer = format!("[[key]]\nname = {}\nsecret = \"{secret}\"\n{gap}{text}", toml::Value::from(name));
    longer.parse::<SealingKeys>().map(|_keys| longer)
}

impl FromStr for SealingKeys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let file: File = toml::from_str(text).map_err(|error| toml_problem(text, &error))?;
        let Some(first) = file.key.first().map(|entry| entry.secret.clone()) else {
            return Err("it has no keys".to_owned());
        };
        let mut keys: Vec<(String, LessSafeKey)> = Vec::new();
        for Entry { name, secret } in file.key {
            if keys.iter().any(|(known, _)| *known == name) {
                return Err(format!("two keys are named {name:?}, expected a name for each"));
            }
            let bytes = URL_SAFE_NO_PAD.decode(secret.expose()).ok();
            let key = bytes.and_then(|bytes| UnboundKey::new(&AES_256_GCM, &bytes).ok());
            let key =
                key.ok_or_else(|| format!("the secret of key {name:?} is not {KEY_BYTES} bytes in Base64"))?;
            keys.push((name, LessSafeKey::new(key)));
        }
        Ok(Self(keys, first))
    }
}

impl fmt::Debug for SealingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> SealingKeys {
        text.parse().unwrap()
    }

    #[test]
    fn secret_is_opened_as_what_it_was_sealed_and_as_nothing_else() {
        let old = add_sealing_key("", "first").unwrap();
        let sealed = keys(&old).seal("access key A", "s3cret").unwrap();
        assert!(sealed.starts_with("first.") && !sealed.contains("s3cret"));
        let new = add_sealing_key(&old, "second").unwrap();
        assert_eq!(keys(&new).open("access key A", &sealed).unwrap().expose(), "s3cret");
        assert!(keys(&new).seal("access key A", "s3cret").unwrap().starts_with("second."));
        assert_eq!(keys(&new).open("access key B", &sealed), Err(SealingError::Changed));
        let mut changed = sealed.clone();
        let last = if changed.pop() == Some('A') { 'B' } else { 'A' };
        changed.push(last);
        assert_eq!(keys(&new).open("access key A", &changed), Err(SealingError::Changed));
        let other = add_sealing_key("", "other").unwrap();
        assert_eq!(keys(&other).open("access key A", &sealed), Err(SealingError::NoKey("first".to_owned())));
    }

    #[test]
    fn derived_key_is_the_same_for_one_purpose_until_there_is_a_new_first_key() {
        let derived = |text: &str, purpose: &str| {
            let mut bytes = [0; KEY_BYTES];
            keys(text).derive(purpose).expand(&[], HKDF_SHA256).unwrap().fill(&mut bytes).unwrap();
            bytes
        };
        let old = add_sealing_key("", "first").unwrap();
        assert_eq!(derived(&old, "tickets"), derived(&old, "tickets"));
        assert_ne!(derived(&old, "tickets"), derived(&old, "cookies"));
        assert_ne!(derived(&old, "tickets"), derived(&add_sealing_key(&old, "second").unwrap(), "tickets"));
    }

    #[test]
    fn file_that_has_no_usable_key_is_refused_without_showing_it() {
        for (text, problem) in [
            ("key = []", "it has no keys"),
            (
                "[[key]]\nname = \"a\"\nsecret = \"c2hvcnQ\"",
                "the secret of key \"a\" is not 32 bytes in Base64",
            ),
        ] {
            assert_eq!(text.parse::<SealingKeys>().unwrap_err(), problem);
        }
        let twice = add_sealing_key("", "a").unwrap();
        assert_eq!(
            add_sealing_key(&twice, "a").unwrap_err(),
            "two keys are named \"a\", expected a name for each"
        );
    }
}
