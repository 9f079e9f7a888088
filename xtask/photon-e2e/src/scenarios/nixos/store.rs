//! Runs Nix with a store in the scenario's directory. Nothing is compiled or fetched.

use std::{
    env,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{cloud::binary, process::output};

/// Builders run as the current user, without binary caches.
const SETTINGS: &str = "\
experimental-features = nix-command flakes
build-users-group =
flake-registry =
fsync-metadata = false
max-jobs = 2
sandbox = false
substitute = false
";

/// The file that the stand-in installs as `photon`.
#[derive(Clone, Copy)]
pub(crate) enum Binary {
    /// A stripped copy.
    Copy,
    /// A script that runs the binary in place. It is much faster to pack and hash, but cannot run in a
    /// container.
    Wrapper,
}

/// A store, a commit of the sources under test, and the stand-in for nixpkgs.
pub(crate) struct Nix {
    dir: PathBuf,
    pub(super) commit: String,
}

impl Nix {
    pub(crate) fn new(dir: &Path, kind: Binary) -> Result<Self> {
        let photon = binary("photon")?;
        let built = dir.join("built");
        match kind {
            Binary::Copy => {
                output(Command::new("strip").arg(photon).arg("-o").arg(&built))?;
            }
            Binary::Wrapper => {
                fs::write(&built, format!("#!/bin/bash\nexec -a \"$0\" '{}' \"$@\"\n", photon.display()))?;
                fs::set_permissions(&built, Permissions::from_mode(0o755))?;
            }
        }
        output(Command::new("cp").args(["-r", "nix/offline"]).arg(dir.join("nixpkgs")))?;
        fs::write(dir.join("nixpkgs/built"), built.display().to_string())?;
        let commit = commit_sources(&dir.join("sources"))?;
        Ok(Self { dir: dir.to_owned(), commit })
    }

    pub(super) fn flake(&self) -> String {
        format!("git+file://{}/sources", self.dir.display())
    }

    fn stand_in(&self) -> String {
        format!("path:{}/nixpkgs", self.dir.display())
    }

    /// Runs a command on our flake. `suffix` ends the flake reference, as in `#photoncloud`.
    pub(crate) fn on_flake(&self, arguments: &[&str], suffix: &str) -> Result<String> {
        let target = format!("{}{suffix}", self.flake());
        let stand_in = self.stand_in();
        self.run(&[arguments, &[target.as_str(), "--override-input", "nixpkgs", &stand_in]].concat())
    }

    /// Runs a command in the scenario's directory.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("nix");
        command.args(arguments).args(["--offline", "--no-write-lock-file"]).current_dir(&self.dir);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", &self.dir);
        command.env("NIX_CONFIG", SETTINGS);
        command.env("NIX_CONF_DIR", self.dir.join("etc"));
        command.env("NIX_STORE_DIR", self.dir.join("store"));
        command.env("NIX_STATE_DIR", self.dir.join("var"));
        command.env("NIX_LOG_DIR", self.dir.join("log"));
        output(&mut command)
    }

    /// Writes a user's flake with local inputs in place of the guide's, and returns its reference.
    pub(super) fn consumer(&self, name: &str, text: &str) -> Result<String> {
        let url = nixpkgs_url()?;
        ensure!(text.contains(&url), "the flake of the {name} does not use {url}");
        let text = text.replace(&url, &self.stand_in());
        let text = text.replace("git+file:///srv/photoncloud", &self.flake());
        let dir = self.dir.join(name);
        fs::create_dir(&dir)?;
        fs::write(dir.join("configuration.nix"), "{ }")?;
        fs::write(dir.join("flake.nix"), text)?;
        Ok(format!("path:{}", dir.display()))
    }
}

/// Makes the store writable. Otherwise only root could delete its read-only directories.
impl Drop for Nix {
    fn drop(&mut self) {
        if let Err(error) = output(Command::new("chmod").args(["-R", "u+w"]).arg(self.dir.join("store"))) {
            tracing::warn!("the Nix store stays read-only: {error:#}");
        }
    }
}

/// The branch of nixpkgs that the lock was made for.
pub(super) fn nixpkgs_url() -> Result<String> {
    let lock: Value = serde_json::from_slice(&fs::read("flake.lock")?)?;
    let branch = lock["nodes"]["nixpkgs"]["original"]["ref"].as_str().context("flake.lock has no branch")?;
    Ok(format!("github:NixOS/nixpkgs/{branch}"))
}

/// Users fetch the flake with Git, but the sources under test need not be a repository.
fn commit_sources(repository: &Path) -> Result<String> {
    let git = |tree: &Path, arguments: &str| {
        let mut command = Command::new("git");
        command.env("GIT_DIR", repository.join(".git")).env("GIT_WORK_TREE", tree);
        command.env_remove("GIT_INDEX_FILE").env("GIT_CONFIG_GLOBAL", "/dev/null");
        output(command.args(arguments.split(' ')).current_dir(tree))
    };
    let sources = env::current_dir()?;
    fs::create_dir(repository)?;
    git(repository, "init --quiet")?;
    git(&sources, "-c core.compression=0 add --all")?;
    git(&sources, "-c user.name=test -c user.email= commit --quiet --message=test")?;
    git(repository, "reset --quiet --hard")?;
    Ok(git(repository, "rev-parse HEAD")?.trim().to_owned())
}
