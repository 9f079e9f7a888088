//! Runs Tempest, OpenStack's API test suite.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail};

use crate::scenarios::suites::run_in_dir;

/// The settings common to all runs.
const SETTINGS: &str = include_str!("tempest.conf");
/// The attributes of an administrator's account.
pub(in crate::scenarios) const ADMINISTRATOR: &str = "types: [admin], roles: [admin]";

/// The results of one run.
pub(in crate::scenarios) struct Outcome {
    pub(in crate::scenarios) passed: u32,
    /// The output lines that name each skipped test and its reason.
    pub(in crate::scenarios) skipped: Vec<String>,
    pub(in crate::scenarios) failed: Vec<String>,
}

/// Tempest, with settings and accounts for one cloud.
pub(in crate::scenarios) struct Tempest {
    program: PathBuf,
    home: PathBuf,
    endpoint: String,
}

impl Tempest {
    /// Initializes a Tempest workspace in `dir`. The tests log in at `endpoint` with `accounts`, which are
    /// entries from [`account`].
    pub(in crate::scenarios) fn new(
        venv: &Path,
        dir: &Path,
        endpoint: String,
        accounts: &str,
    ) -> Result<Self> {
        let tempest = Self { program: venv.join("bin/tempest"), home: dir.to_owned(), endpoint };
        run_in_dir(dir, &mut tempest.command(&["init", "tempest"]))?;
        fs::write(tempest.workspace().join("accounts.yaml"), accounts)?;
        Ok(tempest)
    }

    /// The directory with Tempest's settings and logs.
    fn workspace(&self) -> PathBuf {
        self.home.join("tempest")
    }

    /// Sets `HOME`, where Tempest stores its list of workspaces.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.env("HOME", &self.home).args(args);
        command
    }

    /// Runs the tests whose names match `pattern`, with `settings` added to the common ones. Failing tests
    /// are not an error.
    pub(in crate::scenarios) fn run(&self, settings: &str, pattern: &str) -> Result<Outcome> {
        let workspace = self.workspace();
        let common = SETTINGS.replace("FOLDER", &workspace.display().to_string());
        let settings = [&common.replace("ENDPOINT", &self.endpoint), settings].join("\n");
        fs::write(workspace.join("etc/tempest.conf"), settings)?;
        let args = ["run", "--concurrency", "3", "--regex", pattern];
        let output = self.command(&args).current_dir(&workspace).output()?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let mut counts = stdout.lines().filter_map(|line| line.trim().strip_prefix("- Passed:"));
        let Some(passed) = counts.next().and_then(|count| count.trim().parse().ok()) else {
            let stderr = String::from_utf8_lossy(&output.stderr);
            bail!("tempest printed no summary: {stdout}{stderr}");
        };
        let lines = |predicate: fn(&str) -> bool| {
            stdout.lines().filter(|line| predicate(line)).map(str::to_owned).collect()
        };
        Ok(Outcome {
            passed,
            skipped: lines(|line| line.contains(" ... SKIPPED")),
            failed: lines(|line| line.ends_with("FAILED")),
        })
    }
}

/// Formats an entry of `accounts.yaml`. `kind` gives the account's types and roles.
pub(in crate::scenarios) fn account([name, project, token]: [&str; 3], kind: &str) -> String {
    let token = token.trim();
    format!(
        "- {{username: {name}, project_name: {project}, password: {token}, domain_name: Default, {kind}}}\n"
    )
}
