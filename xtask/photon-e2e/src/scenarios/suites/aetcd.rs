//! aetcd: a client in Python, with integration tests that also call etcdctl.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::{cached_dir, run_in_dir, suite_output};

const NAME: &str = "aetcd-1.0.0";
/// The number of tests that pass on etcd 3.4. Two more need the authors' own cluster.
pub(super) const PASS_ON_ETCD: usize = 61;
pub(super) const PASS_ON_CHAINFIRE: usize = PASS_ON_ETCD;

/// The suite, ready to run.
#[derive(Debug)]
pub(super) struct Suite(PathBuf);

impl Suite {
    /// Downloads the source package, which includes the tests, and installs its dependencies.
    pub(super) fn prepare() -> Result<Self> {
        cached_dir(NAME, |dir| {
            run_in_dir(dir, Command::new("python3").args(["-m", "venv", "venv"]))?;
            let pip = dir.join("venv/bin/pip");
            let sources = ["download", "--no-deps", "--no-binary", ":all:", "aetcd==1.0.0", "--dest", "."];
            run_in_dir(dir, Command::new(&pip).args(sources))?;
            run_in_dir(dir, Command::new("tar").args(["xzf", "aetcd-1.0.0.tar.gz"]))?;
            run_in_dir(dir, Command::new(&pip).args(["install", "./aetcd-1.0.0.tar.gz[test]"]))?;
            Ok(())
        })
        .map(Self)
    }

    /// Runs the suite against port 2379, and returns the names of the passing tests.
    pub(super) async fn run(&self, dir: &Path) -> Result<BTreeSet<String>> {
        let tests = self.0.join(NAME);
        let python = self.0.join("venv/bin/python");
        let tests = tests.display().to_string();
        let integration = format!("{tests}/tests/integration");
        let args =
            ["-m", "pytest", "-v", "--no-cov", "-p", "no:cacheprovider", "--rootdir", &tests, &integration];
        let output = suite_output(&python, &args, &dir.join("aetcd.log")).await?;
        let name = |line: &str| line.split_once(" PASSED").map(|(name, _)| name.to_owned());
        Ok(output.lines().filter_map(name).collect())
    }
}
