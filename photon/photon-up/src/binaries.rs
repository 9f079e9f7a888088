//! The cloud's `bin` directory, which has a symlink for each program.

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

/// Where `photon` finds the server programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Servers {
    /// Built into `photon`, a multi-call binary that selects the server by its invocation name.
    Within,
    /// Separate executables in the same directory as `photon`.
    Beside,
}

/// A directory with a symlink for each program.
#[derive(Clone, Debug)]
pub(crate) struct Binaries(PathBuf);

impl Binaries {
    /// Creates the symlinks in `data_dir/bin`. They point to the executable `photon` or to its siblings,
    /// depending on `servers`.
    pub(crate) fn link(data_dir: &Path, photon: &Path, servers: Servers) -> Result<Self> {
        let dir = data_dir.join("bin");
        fs::create_dir_all(&dir).with_context(|| format!("{} cannot be created", dir.display()))?;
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
            replace_symlink(&dir.join(name), &file)?;
        }
        Ok(Self(dir))
    }

    /// Returns the path of a program's symlink.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Runs a program to completion and returns its stdout. If it fails, the error contains its stderr.
    pub(crate) fn run<A: AsRef<OsStr>>(&self, name: &str, arguments: &[A]) -> Result<String> {
        self.output(name, Command::new(self.path(name)).args(arguments))
    }

    /// Like [`Self::run`], for a prepared `Command`.
    pub(crate) fn output(&self, name: &str, command: &mut Command) -> Result<String> {
        let output = command.output();
        let output = output.with_context(|| format!("{} cannot be started", self.path(name).display()))?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("error: "));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the command to show in hints: `photon` if `PATH` resolves it to this binary, otherwise the
    /// full path.
    pub(crate) fn cli_command(&self) -> PathBuf {
        let link = self.path("photon");
        let path = env::var_os("PATH").unwrap_or_default();
        let on_path = env::split_paths(&path).map(|dir| dir.join("photon")).find(|file| file.is_file());
        let is_same_file =
            on_path.is_some_and(|on_path| fs::canonicalize(on_path).ok() == fs::canonicalize(&link).ok());
        if is_same_file { "photon".into() } else { link }
    }
}

/// Atomically creates or replaces a symlink.
fn replace_symlink(link: &Path, file: &Path) -> Result<()> {
    if fs::read_link(link).is_ok_and(|target| target == file) {
        return Ok(());
    }
    let temp_link = link.with_extension("new");
    let cleanup = match fs::remove_file(&temp_link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    let result = cleanup.and_then(|()| symlink(file, &temp_link)).and_then(|()| fs::rename(&temp_link, link));
    result.with_context(|| format!("{} cannot be created", link.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_point_to_multi_call_binary_or_siblings() {
        let dir = tempfile::tempdir().unwrap();
        let photon = dir.path().join("photon");
        fs::write(&photon, "").unwrap();
        let link = |servers| Binaries::link(dir.path(), &photon, servers);
        let target = |binaries: &Binaries| fs::read_link(binaries.path("flaredb")).unwrap();
        assert_eq!(target(&link(Servers::Within).unwrap()), photon);
        assert!(link(Servers::Beside).unwrap_err().to_string().contains("without the servers"));
        NAMES.iter().for_each(|name| fs::write(dir.path().join(name), "").unwrap());
        assert_eq!(target(&link(Servers::Beside).unwrap()), dir.path().join("flaredb"));
    }
}
