//! etcd-client, a Rust client whose tests are included in its crates.io package.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::{cached_dir, run_in_dir, suite_output};

const NAME: &str = "etcd-client-0.21.1";
const FETCHER: &str = "[package]\nname = \"fetcher\"\nversion = \"0.1.0\"\nedition = \"2021\"\n\n\
                       [dependencies]\netcd-client = \"=0.21.1\"\n\n[workspace]\n";
/// The number of tests that pass on three nodes of etcd 3.4 or ChainFire. One of the others expects a header
/// in the move-leader response, which etcd does not send. Some need etcd 3.7.
pub(super) const EXPECTED_PASSES: usize = 25;

/// The suite, ready to run.
#[derive(Debug)]
pub(super) struct Suite(PathBuf);

impl Suite {
    /// Fetches the sources and builds the tests. Requires `protoc`.
    pub(super) fn prepare() -> Result<Self> {
        cached_dir(NAME, |dir| {
            let sources = fetch_sources(dir)?;
            run_in_dir(dir, Command::new("cp").arg("-r").arg(&sources).arg("sources"))?;
            let build = ["test", "--no-run", "--test", "client", "--test", "namespace"];
            run_in_dir(&dir.join("sources"), cargo(dir).args(build)).map(drop)
        })
        .map(Self)
    }

    /// Runs the suite against port 2379, and returns the names of the passing tests.
    pub(super) async fn run(&self, dir: &Path) -> Result<BTreeSet<String>> {
        let user = ["user", "add", "root", "--new-user-password", "rootpwd"];
        let role = ["role", "add", "root"];
        let grant = ["user", "grant-role", "root", "root"];
        for args in [&user[..], &role, &grant] {
            run_in_dir(dir, Command::new("etcdctl").env("ETCDCTL_API", "3").args(args))?;
        }
        let mut passing_tests = BTreeSet::new();
        for test in ["client", "namespace"] {
            let log = dir.join(format!("etcd-client-{test}.log"));
            let output = suite_output(&self.binary(test)?, &["--test-threads", "1"], &log).await?;
            let name = |line: &str| line.strip_prefix("test ")?.strip_suffix(" ... ok").map(str::to_owned);
            passing_tests.extend(output.lines().filter_map(name));
        }
        Ok(passing_tests)
    }

    /// Finds a test executable, whose file name ends with a hash.
    fn binary(&self, test: &str) -> Result<PathBuf> {
        let units = fs::read_dir(self.0.join("target/debug/build/etcd-client"))?.flatten();
        let files = units.filter_map(|unit| fs::read_dir(unit.path().join("out")).ok()).flatten();
        let mut paths = files.flatten().map(|file| file.path());
        let is_executable = |path: &PathBuf| {
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            path.extension().is_none() && name.starts_with(&format!("{test}-"))
        };
        paths.find(is_executable).with_context(|| format!("the test {test} is not built"))
    }
}

/// Returns a Cargo command with a separate target directory.
fn cargo(dir: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.env("CARGO_TARGET_DIR", dir.join("target"));
    cargo
}

/// Downloads the crate and returns its source directory.
fn fetch_sources(dir: &Path) -> Result<PathBuf> {
    let fetcher = dir.join("fetcher");
    fs::create_dir_all(fetcher.join("src"))?;
    fs::write(fetcher.join("Cargo.toml"), FETCHER)?;
    fs::write(fetcher.join("src/lib.rs"), "")?;
    let metadata = run_in_dir(&fetcher, cargo(dir).args(["metadata", "--format-version", "1"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let package = packages.iter().find(|package| package["name"] == "etcd-client");
    let manifest = package.and_then(|package| package["manifest_path"].as_str());
    let manifest = Path::new(manifest.context("cargo has not fetched etcd-client")?);
    Ok(manifest.parent().context("the manifest has no parent directory")?.to_owned())
}
