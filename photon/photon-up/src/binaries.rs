//! The programs of the cloud, each by its name in one folder, whatever file they are in.

use std::{
    env,
    ffi::OsStr,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail, ensure};

/// The names of all programs.
pub(crate) const NAMES: [&str; 10] = [
    "chainfire",
    "fiberlb",
    "flaredb",
    "flashdns",
    "lightningstor",
    "photon",
    "photon-join",
    "plasmavmc",
    "plasmavmc-guard",
    "prismnet",
];

/// Where the servers are that a `photon` starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Servers {
    /// In its own file, which is each of them under that one's name.
    Within,
    /// Beside it, each in a file of its own.
    Beside,
}

/// A folder with a link for each program.
#[derive(Clone, Debug)]
pub(crate) struct Binaries(PathBuf);

impl Binaries {
    /// Links to them from the folder `bin` of a cloud. `photon` is the file that they are in, or beside.
    ///
    /// # Errors
    /// When one is not there, or the folder cannot be written.
    pub(crate) fn link(cloud: &Path, photon: &Path, servers: Servers) -> Result<Self> {
        let folder = cloud.join("bin");
        fs::create_dir_all(&folder).with_context(|| format!("{} cannot be made", folder.display()))?;
        for name in NAMES {
            let file = match servers {
                Servers::Within => photon.to_owned(),
                Servers::Beside => photon.with_file_name(name),
            };
            ensure!(
                file.exists(),
                "{} does not exist, and this `photon` was built without the servers",
                file.display()
            );
            replace(&folder.join(name), &file)?;
        }
        Ok(Self(folder))
    }

    /// Where a program is started.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Runs a program to its end, and returns what it has printed.
    ///
    /// # Errors
    /// When it does not end well, with what it has said.
    pub(crate) fn run<A: AsRef<OsStr>>(&self, name: &str, arguments: &[A]) -> Result<String> {
        self.output(name, Command::new(self.path(name)).args(arguments))
    }

    /// The same for a command that is ready to run.
    pub(crate) fn output(&self, name: &str, command: &mut Command) -> Result<String> {
        let ran = command.output();
        let ran = ran.with_context(|| format!("{} cannot be started", self.path(name).display()))?;
        if !ran.status.success() {
            bail!("{}", String::from_utf8_lossy(&ran.stderr).trim().trim_start_matches("error: "));
        }
        Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
    }

    /// What people type to start `photon`: its name, if their shell finds the same file by it.
    pub(crate) fn photon(&self) -> PathBuf {
        let own = self.path("photon");
        let path = env::var_os("PATH").unwrap_or_default();
        let found = env::split_paths(&path).map(|folder| folder.join("photon")).find(|file| file.is_file());
        let is_own = found.is_some_and(|found| fs::canonicalize(found).ok() == fs::canonicalize(&own).ok());
        if is_own { "photon".into() } else { own }
    }
}

/// Makes a link, in place of what has had its name. At any time there is one or the other.
fn replace(link: &Path, file: &Path) -> Result<()> {
    if fs::read_link(link).is_ok_and(|there| there == file) {
        return Ok(());
    }
    let new = link.with_extension("new");
    let forgotten = match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    let linked = forgotten.and_then(|()| symlink(file, &new)).and_then(|()| fs::rename(&new, link));
    linked.with_context(|| format!("{} cannot be made", link.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_is_every_program_and_others_are_found_beside_it() {
        let folder = tempfile::tempdir().unwrap();
        let photon = folder.path().join("photon");
        fs::write(&photon, "").unwrap();
        let link = |servers| Binaries::link(folder.path(), &photon, servers);
        let target = |binaries: &Binaries| fs::read_link(binaries.path("flaredb")).unwrap();
        assert_eq!(target(&link(Servers::Within).unwrap()), photon);
        assert!(link(Servers::Beside).unwrap_err().to_string().contains("without the servers"));
        NAMES.iter().for_each(|name| fs::write(folder.path().join(name), "").unwrap());
        assert_eq!(target(&link(Servers::Beside).unwrap()), folder.path().join("flaredb"));
    }
}
