//! Keeps the gossip key file and the running node's keyring in sync.
//!
//! The file has one base64 key per line, with the primary key first. Changes are written to the file first,
//! so that a restarted node can still decrypt its peers' packets. The node also follows edits of the file.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use chainfire_gossip::{Handle, KEYS_MAX, Key, KeyError, KeyId, Keyring, KeyringError};
use photon_runtime::{errors::chain, next_tick, pki::write_private, read_text};
use tokio::sync::Mutex;

/// Key length in bytes.
pub(crate) const KEY_BYTES: usize = 32;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Bytes = [u8; KEY_BYTES];

/// Why keys cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyFileError {
    /// The file cannot be read.
    #[error("{} cannot be read; `chainfire gossip keys generate` creates one", file.display())]
    Unreadable {
        file: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file cannot be written.
    #[error("{} cannot be written", file.display())]
    Unwritable {
        file: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is empty, has too many keys, or has a line that is not a key.
    #[error(
        "{} holds no keys on line {line}; expected 1 to {KEYS_MAX} lines, each {KEY_BYTES} bytes in base64",
        file.display()
    )]
    NoKey { file: PathBuf, line: usize },
    /// The keyring rejected the change.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// The gossip node has stopped.
    #[error(transparent)]
    Ring(#[from] KeyError),
}

/// A change to the keyring.
pub(super) enum Change {
    Add(Bytes),
    Use(KeyId),
    Remove(KeyId),
}

/// The contents of the key file.
pub(super) struct KeyFile {
    path: PathBuf,
    /// The primary key comes first.
    keys: Vec<Bytes>,
}

/// The key file and keyring of a running node.
#[derive(Debug)]
pub(super) struct Keys {
    file: Mutex<KeyFile>,
    handle: Handle,
}

/// Encodes a key as a line of the key file.
pub(crate) fn encode(key: &[u8; KEY_BYTES]) -> String {
    STANDARD.encode(key)
}

/// Decodes a line of the key file.
pub(crate) fn decode(line: &str) -> Option<[u8; KEY_BYTES]> {
    STANDARD.decode(line.trim()).ok()?.try_into().ok()
}

/// Returns cryptographically random bytes.
pub(crate) fn random() -> io::Result<[u8; KEY_BYTES]> {
    let mut bytes = [0; KEY_BYTES];
    io::Read::read_exact(&mut fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(bytes)
}

impl KeyFile {
    pub(super) fn load(path: &Path) -> Result<Self, KeyFileError> {
        let file = path.to_owned();
        let unreadable = |source| KeyFileError::Unreadable { file: file.clone(), source };
        let text = read_text(path).map_err(unreadable)?;
        let mut keys = Vec::new();
        for (line, text) in (1..).zip(text.lines()) {
            let key = decode(text).filter(|_| keys.len() < KEYS_MAX);
            keys.push(key.ok_or_else(|| KeyFileError::NoKey { file: file.clone(), line })?);
        }
        match keys.is_empty() {
            true => Err(KeyFileError::NoKey { file, line: 1 }),
            false => Ok(Self { path: file, keys }),
        }
    }

    /// Builds a keyring. `load` guarantees between one and [`KEYS_MAX`] keys.
    pub(super) fn keyring(&self) -> Keyring {
        let (first, others) =
            self.keys.split_first().map_or(([0; KEY_BYTES], [].as_slice()), |(a, b)| (*a, b));
        let mut ring = Keyring::new(Key::new(first));
        for key in others {
            if let Err(error) = ring.add(Key::new(*key)) {
                tracing::error!(%error, "skipping a key in the key file");
            }
        }
        ring
    }

    /// Returns the key list with `change` applied.
    fn keys_after(&self, change: &Change) -> Result<Vec<Bytes>, KeyringError> {
        let mut ring = self.keyring();
        let mut keys = self.keys.clone();
        match change {
            Change::Add(key) => {
                ring.add(Key::new(*key))?;
                keys.push(*key);
            }
            Change::Use(id) => ring.use_key(*id)?,
            Change::Remove(id) => ring.remove(*id)?,
        }
        let key_for_id = |id: &KeyId| keys.iter().find(|key| Key::new(**key).id() == *id).copied();
        Ok(ring.ids().iter().filter_map(key_for_id).collect())
    }

    /// Returns the steps that turn a keyring with the keys `current` into this file's, within its capacity.
    fn changes_from(&self, current: &[KeyId]) -> Vec<Change> {
        let desired = self.keyring().ids();
        let remove = |id: &KeyId| (!desired.contains(id)).then_some(Change::Remove(*id));
        let mut changes: Vec<_> = current.iter().skip(1).filter_map(remove).collect();
        // A full ring that lacks the new primary key must make room for it.
        if changes.is_empty()
            && current.len() == KEYS_MAX
            && desired.first().is_some_and(|id| !current.contains(id))
        {
            changes.extend(current.last().copied().map(Change::Remove));
        }
        changes.extend(self.keys.first().copied().map(Change::Add));
        changes.extend(desired.first().copied().map(Change::Use));
        changes.extend(current.first().and_then(remove));
        changes.extend(self.keys.iter().skip(1).copied().map(Change::Add));
        changes
    }

    fn write(&mut self, keys: Vec<Bytes>) -> Result<(), KeyFileError> {
        let text: String = keys.iter().map(|key| encode(key) + "\n").collect();
        let unwritable = |source| KeyFileError::Unwritable { file: self.path.clone(), source };
        write_private(&self.path, text.as_bytes()).map_err(unwritable)?;
        self.keys = keys;
        Ok(())
    }
}

impl std::fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Keys {
    pub(super) fn new(file: KeyFile, handle: Handle) -> Self {
        Self { file: Mutex::new(file), handle }
    }

    pub(super) async fn ids(&self) -> Result<Vec<KeyId>, KeyFileError> {
        Ok(self.handle.keys().await?)
    }

    /// Applies a change to the file, then to the keyring.
    pub(super) async fn change(&self, change: Change) -> Result<Vec<KeyId>, KeyFileError> {
        let mut file = self.file.lock().await;
        let keys = file.keys_after(&change)?;
        // Blocking is acceptable: the file is tiny and only changes on an operator's request.
        file.write(keys)?;
        let ids = self.change_keyring(change).await?;
        tracing::info!(?ids, "the gossip keys were changed");
        Ok(ids)
    }

    /// Loads the file whenever it changes, and never returns. An invalid file changes nothing.
    pub(super) async fn follow(&self) {
        let mut has_failed = false;
        loop {
            next_tick(POLL_INTERVAL).await;
            let result = self.reload().await;
            if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
                tracing::warn!(error = %chain(error), "keeping the previous gossip keys");
            }
            has_failed = result.is_err();
        }
    }

    async fn reload(&self) -> Result<(), KeyFileError> {
        let mut file = self.file.lock().await;
        let edited = KeyFile::load(&file.path)?;
        if edited.keys != file.keys {
            for change in edited.changes_from(&self.ids().await?) {
                self.change_keyring(change).await?;
            }
            tracing::info!(ids = ?edited.keyring().ids(), "loaded the changed gossip keys");
            *file = edited;
        }
        Ok(())
    }

    async fn change_keyring(&self, change: Change) -> Result<Vec<KeyId>, KeyError> {
        match change {
            Change::Add(key) => self.handle.add_key(Key::new(key)).await,
            Change::Use(id) => self.handle.use_key(id).await,
            Change::Remove(id) => self.handle.remove_key(id).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(byte: u8) -> KeyId {
        Key::new([byte; KEY_BYTES]).id()
    }

    fn file(dir: &Path, text: &str) -> PathBuf {
        let path = dir.join("keys");
        fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn key_rotation_is_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let path = file(dir.path(), &encode(&[1; KEY_BYTES]));
        let mut keys = KeyFile::load(&path).unwrap();
        for change in [Change::Add([2; KEY_BYTES]), Change::Add([2; KEY_BYTES]), Change::Use(id(2))] {
            let next = keys.keys_after(&change).unwrap();
            keys.write(next).unwrap();
        }
        assert_eq!(KeyFile::load(&path).unwrap().keyring().ids(), [id(2), id(1)]);
        let next = keys.keys_after(&Change::Remove(id(1))).unwrap();
        keys.write(next).unwrap();
        assert_eq!(KeyFile::load(&path).unwrap().keyring().ids(), [id(2)]);
        assert!(matches!(keys.keys_after(&Change::Remove(id(2))), Err(KeyringError::InUse(_))));
    }

    #[test]
    fn keyring_follows_any_edit_of_the_file() {
        let lists: [&[u8]; 7] = [&[1], &[2], &[1, 2], &[2, 1], &[1, 2, 3], &[4, 2, 3], &[4, 5, 6]];
        let key_file = |bytes: &[u8]| KeyFile {
            path: PathBuf::new(),
            keys: bytes.iter().map(|byte| [*byte; KEY_BYTES]).collect(),
        };
        for (before, after) in lists.into_iter().flat_map(|before| lists.map(|after| (before, after))) {
            let mut running = key_file(before);
            for change in key_file(after).changes_from(&running.keyring().ids()) {
                running.keys = running.keys_after(&change).unwrap();
            }
            running.keys[1..].sort_unstable();
            assert_eq!(running.keys, key_file(after).keys, "{before:?} to {after:?}");
        }
    }

    #[test]
    fn invalid_key_file_reports_line_number() {
        let dir = tempfile::tempdir().unwrap();
        let good = encode(&[1; KEY_BYTES]) + "\n";
        for (text, expected_line) in [(String::new(), 1), (format!("{good}secret\n"), 2), (good.repeat(4), 4)]
        {
            let error = KeyFile::load(&file(dir.path(), &text)).unwrap_err();
            assert!(matches!(error, KeyFileError::NoKey { line, .. } if line == expected_line), "{error}");
        }
        assert!(matches!(KeyFile::load(&dir.path().join("none")), Err(KeyFileError::Unreadable { .. })));
    }
}
