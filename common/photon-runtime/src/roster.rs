//! The roster: a cloud's nodes, and the allowlist of their certificate keys.
//!
//! Certificates cannot be revoked, and a node that once held the CA's key can issue new ones. If a roster is
//! configured, the CA's signature is therefore not enough: the roster must list the certificate's key for as
//! long as the connection lasts. The roster is a file because the databases need it before they can serve
//! requests.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{
    config::ConfigError,
    errors::chain,
    reload::{possible_change, watch_files},
    text::read_text,
};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::Listed;

/// A file next to the roster that marks this node as removed from its cloud, and holds the message for the
/// operator. While it exists, no process that uses the roster runs.
pub const REMOVED_FILE: &str = "removed";
const SETTING: &str = "auth.machines_file";
/// How long a connection waits for its key to appear. A new node may connect before the local roster lists
/// it, and this saves it a retry.
const UNKNOWN_KEY_TIMEOUT: Duration = Duration::from_secs(3);

/// The contents of the roster file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The nodes, in the order in which they joined.
    #[serde(default, rename = "machine")]
    pub machines: Vec<RosterNode>,
}

/// A node in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterNode {
    /// The node's name.
    pub name: String,
    /// The address at which other nodes reach this one.
    pub address: IpAddr,
    /// Whether the node stores the data of FlareDB and ChainFire.
    pub voter: bool,
    /// The hashes of the node's public keys, as in
    /// [`Certified::key_sha256`](crate::pki::Certified::key_sha256).
    pub keys: BTreeSet<String>,
}

impl Roster {
    /// Reads a roster file.
    ///
    /// # Errors
    /// If the file cannot be read or parsed.
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        let text = read_text(file).map_err(|source| ConfigError::unreadable(SETTING, file, source))?;
        Self::parse(&text).map_err(|error| ConfigError::file(SETTING, file, error.message(), None))
    }

    /// Parses the output of [`Roster::text`].
    ///
    /// # Errors
    /// If `text` is not a valid roster.
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }

    /// Renders the roster file.
    pub fn text(&self) -> String {
        // Serializing strings, booleans and lists of strings cannot fail.
        let nodes = toml::to_string_pretty(self).unwrap_or_default();
        format!(
            "# The machines of the cloud, and the keys whose certificates count. photon-join writes this file.\n\n{nodes}"
        )
    }

    /// Returns the addresses of the nodes that store the data of FlareDB and ChainFire.
    pub fn voters(&self) -> impl Iterator<Item = IpAddr> {
        self.machines.iter().filter(|node| node.voter).map(|node| node.address)
    }

    fn into_keys(self) -> BTreeSet<String> {
        self.machines.into_iter().flat_map(|node| node.keys).collect()
    }
}

fn ensure_not_removed(roster: &Path) -> Result<(), ConfigError> {
    let marker = roster.with_file_name(REMOVED_FILE);
    if !marker.is_file() {
        return Ok(());
    }
    Err(ConfigError::file(SETTING, &marker, read_text(&marker).unwrap_or_default().trim(), None))
}

/// Returns an error as soon as this node is marked as removed.
pub(crate) async fn fail_on_removal(roster: PathBuf) -> Result<(), ConfigError> {
    let marker = roster.with_file_name(REMOVED_FILE);
    loop {
        let change = possible_change(&[&marker]);
        ensure_not_removed(&roster)?;
        change.await;
    }
}

/// The keys that the roster currently lists. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct TrustedKeys {
    file: PathBuf,
    hashes: Arc<watch::Sender<BTreeSet<String>>>,
}

impl TrustedKeys {
    /// Loads the keys from a roster file.
    pub(crate) fn load(file: &Path) -> Result<Self, ConfigError> {
        ensure_not_removed(file)?;
        let keys = Roster::read(file)?.into_keys();
        Ok(Self { file: file.to_owned(), hashes: Arc::new(watch::Sender::new(keys)) })
    }

    /// Reloads the roster whenever it changes, and never returns. If the file is unreadable or invalid, the
    /// previous keys stay in effect.
    pub(crate) async fn reload_on_change(self) {
        watch_files(&[&self.file], || match Roster::read(&self.file) {
            Ok(roster) => drop(self.hashes.send_replace(roster.into_keys())),
            Err(error) => {
                tracing::warn!(error = %chain(&error), "keeping the previously loaded list of nodes")
            }
        })
        .await;
    }

    /// Runs `serve` while the roster lists `key`. Returns false if the key does not appear in time, or is
    /// removed before `serve` finishes.
    pub(crate) async fn run_while_listed(&self, key: &str, serve: impl Future<Output = ()>) -> bool {
        let mut hashes = self.hashes.subscribe();
        let key_added = async { hashes.wait_for(|keys| keys.contains(key)).await.is_ok() };
        if timeout(UNKNOWN_KEY_TIMEOUT, key_added).await != Ok(true) {
            return false;
        }
        let key_removed = async { hashes.wait_for(|keys| !keys.contains(key)).await.is_ok() };
        tokio::select! {
            () = serve => true,
            _gone = key_removed => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn removal_marker_stops_and_blocks_a_process() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("machines.toml");
        std::fs::write(&file, "").unwrap();
        TrustedKeys::load(&file).unwrap();
        let mut watcher = Box::pin(fail_on_removal(file.clone()));
        timeout(Duration::from_secs(60), &mut watcher).await.unwrap_err();

        std::fs::write(dir.path().join(REMOVED_FILE), "removed by m1").unwrap();

        assert!(watcher.await.unwrap_err().to_string().contains("removed by m1"));
        assert!(TrustedKeys::load(&file).unwrap_err().to_string().contains("removed by m1"));
    }

    #[test]
    fn roster_round_trips() {
        let node = |name: &str, voter| RosterNode {
            name: name.to_owned(),
            address: "fd00::1".parse().unwrap(),
            voter,
            keys: BTreeSet::from([format!("key of {name}")]),
        };
        let roster = Roster { machines: vec![node("m1", true), node("m2", false)] };
        assert_eq!(Roster::parse(&roster.text()).unwrap(), roster);
        assert_eq!(roster.voters().count(), 1);
        assert_eq!(roster.into_keys().len(), 2);
    }
}
