//! The voters' current and former addresses, in a cloud whose nodes have moved.
//!
//! Configuration files and the stores' memberships may still have the former addresses. Every process that has a
//! roster therefore follows this list, which is a file beside it, because no store can answer until it is known.

use std::{
    collections::BTreeMap,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

pub use photon_dial::at_host;
use photon_dial::{Moves, set_moves};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{Context, reload::watch_files};

/// The name of the file. It exists only once a node has moved.
pub const MOVES_FILE: &str = "voter-addresses.json";

/// The contents of [`MOVES_FILE`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Voters {
    /// All voters, including those that never moved.
    pub voters: Vec<Voter>,
}

/// A voter's addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Voter {
    /// The current address.
    pub address: IpAddr,
    /// The addresses that it has left.
    pub former_addresses: Vec<IpAddr>,
    /// Its member ID in each store, by the name of the service. Empty if it never moved as a voter.
    pub member_ids: BTreeMap<String, u64>,
}

impl Voter {
    /// Returns a voter that never moved.
    pub fn at(address: IpAddr) -> Self {
        Self { address, former_addresses: Vec::new(), member_ids: BTreeMap::new() }
    }
}

impl Context {
    /// Subscribes to the voters' addresses. The list is empty unless a node of the cloud has moved.
    pub fn moves(&self) -> watch::Receiver<Voters> {
        self.moves.0.subscribe()
    }
}

/// Publishes the file to the process. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct MovesFollower(watch::Sender<Voters>);

impl MovesFollower {
    /// Loads the file beside `roster` at once, and returns the endless task that reloads it.
    pub(crate) fn follow(self, roster: &Path) -> impl Future<Output = ()> + use<> {
        let file: PathBuf = roster.with_file_name(MOVES_FILE);
        self.load(&file);
        async move { watch_files(&[&file], || self.load(&file)).await }
    }

    fn load(&self, file: &Path) {
        let list = match read(file) {
            Ok(list) => list,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => {
                tracing::warn!(%error, file = %file.display(), "keeping the previously loaded addresses");
                return;
            }
        };
        let mut moves = Moves::default();
        for voter in &list.voters {
            moves.add(voter.address, &voter.former_addresses);
        }
        set_moves(moves);
        self.0.send_replace(list);
    }
}

fn read(file: &Path) -> io::Result<Voters> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}
