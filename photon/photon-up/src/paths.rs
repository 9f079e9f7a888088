//! The paths of a node's files.

use std::{
    env,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use nix::unistd::geteuid;
use photon_cluster::CredentialStore;

/// A node's data and configuration directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Paths {
    /// The directory for data and credentials.
    pub(crate) data: PathBuf,
    /// The directory for configuration files.
    pub(crate) configs: PathBuf,
}

impl Paths {
    /// Returns the directory of certificates and tokens.
    pub(crate) fn pki(&self) -> PathBuf {
        self.data.join("pki")
    }

    /// Returns the `--data` arguments, if any, that make `photon` use these paths.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let is_single_dir = self.configs.starts_with(&self.data);
        if is_single_dir { vec!["--data".to_owned(), self.data.display().to_string()] } else { Vec::new() }
    }

    pub(crate) fn credential_store(&self) -> CredentialStore {
        CredentialStore::new(self.pki())
    }

    /// Returns the paths of the existing node with this data directory.
    pub(crate) fn of_node(data: &Path) -> Option<Self> {
        let candidates = [Self::find(Some(data)).ok(), Self::find(None).ok()];
        candidates.into_iter().flatten().find(|paths| paths.data == data && paths.configs.is_dir())
    }

    /// Returns the paths for the `requested` data directory, or the current user's defaults.
    pub(crate) fn find(requested: Option<&Path>) -> Result<Self> {
        let requested =
            requested.map(std::path::absolute).transpose().context("--data is not a valid path")?;
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let data_home = variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")?.join(".local/share")));
        let paths = select_paths(requested, geteuid().is_root(), data_home);
        paths.context("HOME is not set; give the cloud's data directory with --data")
    }
}

/// Selects the paths. `data_home` is the user's XDG data directory.
fn select_paths(requested: Option<PathBuf>, is_root: bool, data_home: Option<PathBuf>) -> Option<Paths> {
    match requested {
        None if is_root => Some(Paths { data: "/var/lib/photon".into(), configs: "/etc/photon".into() }),
        requested => {
            let data = requested.or_else(|| Some(data_home?.join("photon")))?;
            Some(Paths { configs: data.join("config"), data })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_depend_on_user_and_data_flag() {
        let home = || Some(PathBuf::from("/home/ada/.local/share"));
        for (requested, is_root, data_home, expected) in [
            (None, true, home(), Some(("/var/lib/photon", "/etc/photon"))),
            (
                None,
                false,
                home(),
                Some(("/home/ada/.local/share/photon", "/home/ada/.local/share/photon/config")),
            ),
            (Some("/src/.photon"), true, None, Some(("/src/.photon", "/src/.photon/config"))),
            (Some("/src/.photon"), false, home(), Some(("/src/.photon", "/src/.photon/config"))),
            (None, false, None, None),
        ] {
            let expected =
                expected.map(|(data, configs)| Paths { data: data.into(), configs: configs.into() });
            assert_eq!(
                select_paths(requested.map(PathBuf::from), is_root, data_home),
                expected,
                "{requested:?} {is_root}"
            );
        }
    }
}
