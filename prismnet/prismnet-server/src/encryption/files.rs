//! The node's private key, and the configuration with which it starts while the store is unavailable.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use photon_runtime::WholeFile;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use super::{
    command::run,
    records::{DEFAULT_PORT, Mode, Peers, is_key},
};

const KEY_FILE: &str = "wireguard.key";
/// Exists only while encryption is on.
pub(super) const CONFIG_FILE: &str = "encryption.json";

/// The desired state of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TunnelConfig {
    pub(super) mode: Mode,
    pub(super) port: u16,
    pub(super) generation: u64,
    pub(super) peers: Peers,
}

/// The files in the data directory. Only their owner can read them.
#[derive(Debug)]
pub(super) struct Files(pub(super) PathBuf);

impl Files {
    /// Reads the private key. A missing or damaged key is replaced: it protects no stored data.
    pub(super) async fn private_key(&self) -> io::Result<String> {
        let path = self.0.join(KEY_FILE);
        let stored = match fs::read(&path) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).trim().to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(with_path(&path, &error)),
        };
        if is_key(&stored) {
            return Ok(stored);
        }
        let key = run("wg", "genkey").await?;
        write(&path, key.as_bytes())?;
        tracing::info!("generated a WireGuard key");
        Ok(key.trim().to_owned())
    }

    /// The saved configuration. An unreadable file means that encryption is on, with no known peer.
    pub(super) fn load(&self) -> TunnelConfig {
        let empty = |mode| TunnelConfig { mode, port: DEFAULT_PORT, generation: 1, peers: Peers::new() };
        match fs::read(self.0.join(CONFIG_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => empty(Mode::Off),
            bytes => serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_else(|_| empty(Mode::On)),
        }
    }

    pub(super) fn save(&self, config: &TunnelConfig) -> io::Result<()> {
        if self.load() == *config {
            return Ok(());
        }
        write(&self.0.join(CONFIG_FILE), &serde_json::to_vec(config)?)
    }

    pub(super) fn remove_config(&self) -> io::Result<()> {
        let path = self.0.join(CONFIG_FILE);
        match fs::remove_file(&path) {
            Ok(()) => block_in_place(|| File::open(&self.0)?.sync_all()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(with_path(&path, &error)),
        }
    }
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let result = block_in_place(|| {
        let file = WholeFile::create(path)?;
        file.file()?.write_all(bytes)?;
        file.finish()
    });
    result.map_err(|error| with_path(path, &error))
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
