//! The machines of a cloud and their keys: whose certificates count.
//!
//! A certificate cannot be taken back, and a machine that held the CA's key can make new ones. So where the configuration names a
//! roster, the CA's signature is not enough: the roster must name the certificate's key, for as long as the connection lasts. It is a
//! file, because the databases themselves need it before they answer anybody.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{config::ConfigError, errors::chain, reload::follow, text::read_text};

const SETTING: &str = "auth.machines_file";
/// A machine that has just joined may call before the roster of this one has it. It waits so long, and need not try again.
const NEWS_WITHIN: Duration = Duration::from_secs(3);

/// What the file has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// In the order in which they came.
    #[serde(default, rename = "machine")]
    pub machines: Vec<Listed>,
}

/// A machine in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// What it is called.
    pub name: String,
    /// Where the others reach it.
    pub address: IpAddr,
    /// It holds the data of FlareDB and ChainFire.
    pub voter: bool,
    /// Its public keys, each as [`Certified::key_sha256`](crate::pki::Certified::key_sha256) has it.
    pub keys: BTreeSet<String>,
}

impl Roster {
    /// Reads a file.
    ///
    /// # Errors
    /// When it cannot be read, or is no roster.
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        let text = read_text(file).map_err(|source| ConfigError::unreadable(SETTING, file, source))?;
        Self::parse(&text).map_err(|error| ConfigError::file(SETTING, file, error.message(), None))
    }

    /// Reads what [`Roster::text`] has written.
    ///
    /// # Errors
    /// When it is no roster.
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }

    /// The contents of its file.
    pub fn text(&self) -> String {
        // Texts, truth values and lists of texts are always TOML.
        let machines = toml::to_string_pretty(self).unwrap_or_default();
        format!(
            "# The machines of the cloud, and the keys whose certificates count. photon-join writes this file.\n\n{machines}"
        )
    }

    /// Where the machines are that hold the data of FlareDB and ChainFire.
    pub fn voters(&self) -> impl Iterator<Item = IpAddr> {
        self.machines.iter().filter(|machine| machine.voter).map(|machine| machine.address)
    }

    fn keys(self) -> BTreeSet<String> {
        self.machines.into_iter().flat_map(|machine| machine.keys).collect()
    }
}

/// The keys that count now. Clones know the same.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    file: PathBuf,
    named: Arc<watch::Sender<BTreeSet<String>>>,
}

impl Keys {
    /// Those of a file.
    pub(crate) fn load(file: &Path) -> Result<Self, ConfigError> {
        Ok(Self { file: file.to_owned(), named: Arc::new(watch::Sender::new(Roster::read(file)?.keys())) })
    }

    /// Reads the file again whenever it has changed, for ever. While it cannot be used, the keys that were known count.
    pub(crate) async fn follow(self) {
        follow(&[&self.file], || match Roster::read(&self.file) {
            Ok(roster) => drop(self.named.send_replace(roster.keys())),
            Err(error) => {
                tracing::warn!(error = %chain(&error), "keeping the previously loaded list of nodes")
            }
        })
        .await;
    }

    /// Serves the holder of a key for as long as it counts; false if that has ended first, or never begun.
    pub(crate) async fn while_named(&self, key: &str, serve: impl Future<Output = ()>) -> bool {
        let mut named = self.named.subscribe();
        let arrives = async { named.wait_for(|keys| keys.contains(key)).await.is_ok() };
        if timeout(NEWS_WITHIN, arrives).await != Ok(true) {
            return false;
        }
        let goes = async { named.wait_for(|keys| !keys.contains(key)).await.is_ok() };
        tokio::select! {
            () = serve => true,
            _gone = goes => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roster_is_read_as_it_was_written() {
        let machine = |name: &str, voter| Listed {
            name: name.to_owned(),
            address: "fd00::1".parse().unwrap(),
            voter,
            keys: BTreeSet::from([format!("key of {name}")]),
        };
        let roster = Roster { machines: vec![machine("m1", true), machine("m2", false)] };
        assert_eq!(Roster::parse(&roster.text()).unwrap(), roster);
        assert_eq!(roster.voters().count(), 1);
        assert_eq!(roster.keys().len(), 2);
    }
}
