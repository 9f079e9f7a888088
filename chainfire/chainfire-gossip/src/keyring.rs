//! The shared keys that encrypt and authenticate gossip packets.
//!
//! The primary key encrypts, and any key in the ring can decrypt. A key can therefore be rotated without
//! downtime in three steps, each completed on all nodes: add the new key, make it primary, remove the old
//! key.

use std::fmt;

use chacha20poly1305::{KeyInit as _, Tag, XChaCha20Poly1305, XNonce, aead::AeadInOut as _};
use sha2::{Digest as _, Sha256};

/// Maximum number of keys in a ring: the primary key, the next one, and an old one that is still being
/// removed.
pub const KEYS_MAX: usize = 3;
/// Nonce size: a 16-byte session ID and an 8-byte packet counter.
pub(crate) const NONCE_BYTES: usize = 24;
/// Size of the authentication tag.
pub(crate) const TAG_BYTES: usize = 16;

/// Identifies a key without revealing it: the first bytes of its hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub(crate) [u8; 4]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyId({self})")
    }
}

/// A secret that all nodes of the cluster share. It is wiped when it is dropped.
#[derive(Clone)]
pub struct Key {
    id: KeyId,
    cipher: XChaCha20Poly1305,
}

impl Key {
    /// A key of 32 bytes, which must be random.
    pub fn new(bytes: [u8; 32]) -> Self {
        let hash = Sha256::new().chain_update(b"chainfire gossip key").chain_update(bytes).finalize();
        let mut id = [0; 4];
        id.iter_mut().zip(hash).for_each(|(to, from)| *to = from);
        Self { id: KeyId(id), cipher: XChaCha20Poly1305::new(&bytes.into()) }
    }

    /// The key's ID.
    pub fn id(&self) -> KeyId {
        self.id
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id)
    }
}

/// An error from changing a keyring. The keyring is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The keyring already holds [`KEYS_MAX`] keys.
    #[error("the ring holds {KEYS_MAX} keys already; remove one first")]
    Full,
    /// The key is not in the keyring.
    #[error("the ring has no key {0}")]
    Unknown(KeyId),
    /// The primary key cannot be removed.
    #[error("key {0} is in use; use another one before it is removed")]
    InUse(KeyId),
}

/// The keys of a node.
#[derive(Clone, Debug)]
pub struct Keyring {
    primary: Key,
    others: Vec<Key>,
}

impl Keyring {
    /// Creates a keyring with `key` as its primary key.
    pub fn new(key: Key) -> Self {
        Self { primary: key, others: Vec::new() }
    }

    /// Returns the key IDs, starting with the primary key.
    pub fn ids(&self) -> Vec<KeyId> {
        self.all().map(Key::id).collect()
    }

    /// Adds a key for decryption. Does nothing if the key is already present.
    ///
    /// # Errors
    /// If the keyring is full.
    pub fn add(&mut self, key: Key) -> Result<(), KeyringError> {
        if self.find(key.id).is_some() {
            return Ok(());
        }
        if self.others.len() + 1 >= KEYS_MAX {
            return Err(KeyringError::Full);
        }
        self.others.push(key);
        Ok(())
    }

    /// Makes a key the primary key. Does nothing if it already is.
    ///
    /// # Errors
    /// If the key is not in the keyring.
    pub fn use_key(&mut self, id: KeyId) -> Result<(), KeyringError> {
        if self.primary.id == id {
            return Ok(());
        }
        let other = self.others.iter_mut().find(|key| key.id == id).ok_or(KeyringError::Unknown(id))?;
        std::mem::swap(&mut self.primary, other);
        Ok(())
    }

    /// Removes a key. Packets encrypted with it are then rejected.
    ///
    /// # Errors
    /// If the key is primary or not in the keyring.
    pub fn remove(&mut self, id: KeyId) -> Result<(), KeyringError> {
        if self.primary.id == id {
            return Err(KeyringError::InUse(id));
        }
        let index = self.others.iter().position(|key| key.id == id).ok_or(KeyringError::Unknown(id))?;
        self.others.remove(index);
        Ok(())
    }

    fn all(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.primary).chain(&self.others)
    }

    fn find(&self, id: KeyId) -> Option<&Key> {
        self.all().find(|key| key.id == id)
    }

    pub(crate) fn primary_id(&self) -> KeyId {
        self.primary.id
    }

    /// Encrypts `text` in place and returns its tag; `None` only for a text longer than the cipher can take
    /// (256 GiB).
    pub(crate) fn seal(
        &self,
        nonce: &[u8; NONCE_BYTES],
        head: &[u8],
        text: &mut [u8],
    ) -> Option<[u8; TAG_BYTES]> {
        let nonce = XNonce::from(*nonce);
        self.primary.cipher.encrypt_inout_detached(&nonce, head, text.into()).ok().map(Into::into)
    }

    /// Decrypts `text` in place. Returns false if the key is unknown or authentication fails.
    pub(crate) fn open(
        &self,
        id: KeyId,
        nonce: &[u8; NONCE_BYTES],
        head: &[u8],
        text: &mut [u8],
        tag: [u8; TAG_BYTES],
    ) -> bool {
        let nonce = XNonce::from(*nonce);
        let tag = Tag::from(tag);
        self.find(id)
            .is_some_and(|key| key.cipher.decrypt_inout_detached(&nonce, head, text.into(), &tag).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> Key {
        Key::new([byte; 32])
    }

    fn can_decrypt(to: &Keyring, from: &Keyring) -> bool {
        let nonce = [7; NONCE_BYTES];
        let mut text = *b"hello";
        let tag = from.seal(&nonce, b"head", &mut text).unwrap();
        let opened = to.open(from.primary_id(), &nonce, b"head", &mut text, tag);
        assert_eq!(opened, text == *b"hello");
        opened
    }

    #[test]
    fn nodes_can_communicate_throughout_key_rotation() {
        let old = key(1);
        let new = key(2);
        let mut rings = [Keyring::new(old.clone()), Keyring::new(old.clone())];
        let mut step = |change: &dyn Fn(&mut Keyring) -> Result<(), KeyringError>| {
            for index in 0..2 {
                change(&mut rings[index]).unwrap();
                assert!(can_decrypt(&rings[0], &rings[1]) && can_decrypt(&rings[1], &rings[0]));
            }
        };
        step(&|ring| ring.add(new.clone()));
        step(&|ring| ring.use_key(new.id()));
        step(&|ring| ring.remove(old.id()));
        assert!(!can_decrypt(&rings[0], &Keyring::new(old)));
    }

    #[test]
    fn keyring_protects_primary_key_and_limits_size() {
        let mut ring = Keyring::new(key(1));
        assert_eq!(ring.remove(key(1).id()), Err(KeyringError::InUse(key(1).id())));
        assert_eq!(ring.use_key(key(2).id()), Err(KeyringError::Unknown(key(2).id())));
        ring.add(key(2)).unwrap();
        ring.add(key(2)).unwrap();
        ring.add(key(3)).unwrap();
        assert_eq!(ring.add(key(4)), Err(KeyringError::Full));
        assert_eq!(ring.ids(), [key(1).id(), key(2).id(), key(3).id()]);
    }

    #[test]
    fn debug_output_shows_only_key_id() {
        assert_eq!(format!("{:?}", key(1)), format!("Key({})", key(1).id()));
    }
}
