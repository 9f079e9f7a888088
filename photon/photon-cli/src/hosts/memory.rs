//! What this computer remembers between commands, in `hosts.json` beside the contexts.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use anyhow::{Context as _, Result};
use photon_runtime::operator::Contexts;
use serde::{Deserialize, Serialize};

use super::Shell;
use crate::login::write_atomically;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Memory {
    /// The SSH destinations that have reached nodes, by the hash of the node key.
    destinations: BTreeMap<String, String>,
    /// The unfinished replacements.
    pub(crate) replacements: Vec<Replacement>,
}

/// A node that is being replaced. The cloud forgets these facts when the node is removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Replacement {
    /// The CA certificate of the context, which tells clouds apart.
    pub(crate) cloud: PathBuf,
    pub(crate) number: u64,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) may_vote: bool,
    /// The number of the cloud's voters at the beginning.
    pub(crate) voter_count: usize,
    pub(crate) disk_ids: Vec<String>,
}

impl Memory {
    pub(crate) fn read() -> Result<Self> {
        let file = file()?;
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            text => text.with_context(|| format!("{} cannot be read", file.display()))?,
        };
        serde_json::from_str(&text).with_context(|| format!("{} is damaged; delete it", file.display()))
    }

    pub(crate) fn update(change: impl FnOnce(&mut Self)) -> Result<()> {
        let mut memory = Self::read()?;
        change(&mut memory);
        write_atomically(&file()?, &serde_json::to_string_pretty(&memory)?)
    }

    pub(crate) fn destination(&self, key_sha256: &str) -> Option<&String> {
        self.destinations.get(key_sha256)
    }

    pub(crate) fn remember(&mut self, key_sha256: &str, shell: &Shell) {
        if let Shell::Ssh(destination) = shell {
            self.destinations.insert(key_sha256.to_owned(), destination.clone());
        }
    }
}

fn file() -> Result<PathBuf> {
    Ok(Contexts::path()?.with_file_name("hosts.json"))
}
