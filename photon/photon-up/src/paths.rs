//! The paths of a node's files.

use std::{
    env,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use nix::unistd::geteuid;
use photon_join::CredentialStore;

/// The folders of a cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Paths {
    /// Its data and credentials.
    pub(crate) data: PathBuf,
    /// Its configuration files.
    pub(crate) configs: PathBuf,
}

impl Paths {
    /// The folder of its certificates and tokens.
    pub(crate) fn pki(&self) -> PathBuf {
        self.data.join("pki")
    }

    /// The arguments by which `photon` finds this place.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let is_in_one_folder = self.configs.starts_with(&self.data);
        if is_in_one_folder { vec!["--data".to_owned(), self.data.display().to_string()] } else { Vec::new() }
    }

    /// What is in that folder.
    pub(crate) fn papers(&self) -> CredentialStore {
        CredentialStore::new(self.pki())
    }

    /// The folder that was asked for, or else the one that a cloud of this user has.
    ///
    /// # Errors
    /// When nothing says where that is.
    pub(crate) fn find(asked: Option<&Path>) -> Result<Self> {
        let asked = asked.map(std::path::absolute).transpose().context("--data is no path")?;
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let own = variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")?.join(".local/share")));
        let place = choose(asked, geteuid().is_root(), own);
        place.context("HOME is not set; give the cloud's data folder with --data")
    }
}

/// Pure: `own` is where programs of this user keep their data.
fn choose(asked: Option<PathBuf>, is_root: bool, own: Option<PathBuf>) -> Option<Paths> {
    match asked {
        None if is_root => Some(Paths { data: "/var/lib/photon".into(), configs: "/etc/photon".into() }),
        asked => {
            let data = asked.or_else(|| Some(own?.join("photon")))?;
            Some(Paths { configs: data.join("config"), data })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cloud_of_the_machine_is_where_daemons_are_and_any_other_is_in_one_folder() {
        let home = || Some(PathBuf::from("/home/ada/.local/share"));
        for (asked, is_root, own, expected) in [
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
            assert_eq!(choose(asked.map(PathBuf::from), is_root, own), expected, "{asked:?} {is_root}");
        }
    }
}
