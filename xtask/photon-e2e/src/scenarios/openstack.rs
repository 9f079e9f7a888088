//! Helpers for the unmodified OpenStack CLI and its Tempest test suite.

pub(super) mod tempest;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::suites::{cached_dir, run_in_dir};
use crate::cloud::Cloud;

/// `openstack`, logged in as the cloud's operator.
pub(super) struct Client {
    program: PathBuf,
    dir: PathBuf,
    settings: [(&'static str, String); 7],
}

impl Client {
    /// Installs `packages` if necessary, and configures the CLI to log in at `endpoint`.
    pub(super) fn new(cloud: &Cloud, endpoint: String, packages: &[&str], dir: &Path) -> Result<Self> {
        let token = fs::read_to_string(cloud.token_file())?;
        let settings = [
            ("OS_AUTH_URL", endpoint),
            ("OS_IDENTITY_API_VERSION", "3".to_owned()),
            ("OS_USERNAME", "admin".to_owned()),
            ("OS_PASSWORD", token.trim().to_owned()),
            ("OS_PROJECT_NAME", "default".to_owned()),
            ("OS_PROJECT_DOMAIN_ID", "default".to_owned()),
            ("OS_USER_DOMAIN_ID", "default".to_owned()),
        ];
        Ok(Self { program: venv(packages)?.join("bin/openstack"), dir: dir.to_owned(), settings })
    }

    /// Runs `openstack` and returns its stdout.
    pub(super) fn call(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.envs(self.settings.iter().map(|(name, value)| (name, value)));
        run_in_dir(&self.dir, command.args(arguments))
    }

    /// Runs `openstack` with whitespace-separated arguments.
    pub(super) fn run(&self, command: &str) -> Result<String> {
        self.call(&command.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs `openstack` with whitespace-separated arguments, and parses its JSON output.
    pub(super) fn run_json(&self, command: &str) -> Result<Value> {
        let json = self.run(&format!("{command} -f json"))?;
        serde_json::from_str(&json).with_context(|| format!("{command}: {json}"))
    }
}

/// Returns a cached Python virtual environment with `packages` installed.
pub(super) fn venv(packages: &[&str]) -> Result<PathBuf> {
    let cache_dir = cached_dir(&packages.join("-").replace("==", "-"), |dir| {
        run_in_dir(dir, Command::new("python3").args(["-m", "venv", "venv"]))?;
        run_in_dir(dir, Command::new(dir.join("venv/bin/pip")).arg("install").args(packages)).map(drop)
    })?;
    Ok(cache_dir.join("venv"))
}
