//! Checks that the seeded test of FlareDB's repairs detects the bugs that are planted in the repair.

use std::process::Command;

use anyhow::{Result, ensure};
use xtask::selection::{TIER_VARIABLE, Tier};

use crate::{binaries, progress, workspace};

const BUGS: [&str; 2] = ["drop-without-majority", "discard-log-with-state"];
const TEST: &str = "damage::repairs::seeded_faults_lose_no_copy";
/// Starts the test's report of a lost copy. Any other failure is no evidence.
const VIOLATION: &str = "violation: ";

pub(super) fn check() -> Result<()> {
    let result = BUGS.into_iter().try_for_each(detect);
    // The test build has replaced `flaredb` with a binary that has the bugs.
    binaries::build_for_tests()?;
    result
}

fn detect(bug: &str) -> Result<()> {
    workspace::run(test_command()?.arg("--no-run"))?;
    let mut test = test_command()?;
    test.args(["--", "--exact", "--ignored", TEST]).env("PHOTON_PLANTED_BUG", bug);
    // The rounds of this seed include the faults that expose both bugs.
    test.env(TIER_VARIABLE, Tier::Full.to_string()).env("PROPTEST_RNG_SEED", "1");
    let report = String::from_utf8_lossy(&test.output()?.stdout).into_owned();
    let violation = report.lines().find(|line| line.starts_with(VIOLATION));
    ensure!(violation.is_some(), "{TEST} does not detect {bug}:\n{report}");
    progress::print_line(&format!("{bug}: {}", violation.unwrap_or_default()));
    Ok(())
}

fn test_command() -> Result<Command> {
    let mut cargo = workspace::cargo()?;
    cargo.args(["test", "--locked", "--package=photon-features", "--package=flaredb-server", "--test=it"]);
    cargo.arg("--features=flaredb-node/planted");
    Ok(cargo)
}
