//! Checks that the seeded scenario of `doctor` and `node check` detects the bugs that are planted in the services.

use std::{path::Path, process::Command};

use anyhow::{Context as _, Result};

use crate::{binaries, progress, workspace};

const SCENARIO: &str = "power_cuts_match_doctor_and_node_check";
pub(super) const NEEDS: &[&str] = &[
    "root",
    "ip",
    "jq",
    "nft",
    "iptables",
    "python3",
    "curl",
    "dig",
    "ping",
    "cc",
    "qemu-system-x86_64",
    "qemu-img",
];

struct Bug {
    name: &'static str,
    /// The scenario's condition that exposes the bug.
    condition: &'static str,
    /// On the four nodes, `4+2` stores copies.
    scheme: &'static str,
    /// The start of the expected report. Any other failure is no evidence.
    violation: &'static str,
}

const BUGS: [Bug; 3] = [
    Bug {
        name: "upload-to-one-node",
        condition: "full_object_disks",
        scheme: "4+2",
        violation: "violation: objects/recent is broken after one failure",
    },
    Bug {
        name: "loss-ignores-objects",
        condition: "outage",
        scheme: "2+1",
        violation: "violation: objects/large is broken, which was not predicted",
    },
    Bug {
        name: "standby-ignores-cordon",
        condition: "cordon",
        scheme: "2+1",
        violation: "violation: instances/db is broken after one failure",
    },
];

pub(super) fn check() -> Result<()> {
    let harness = binaries::build_planted_services()?;
    BUGS.iter().try_for_each(|bug| detect(&harness, bug))
}

fn detect(harness: &Path, bug: &Bug) -> Result<()> {
    let mut scenario = Command::new(harness);
    scenario.args(["run", "--repro", &format!("1/{SCENARIO}")]).current_dir(workspace::root());
    scenario.env("PHOTON_PLANTED_BUG", bug.name).env("CONDITION", bug.condition);
    scenario.envs([("PAUSES", "1"), ("NODES", "4"), ("SCHEME", bug.scheme), ("EVENT", "crash")]);
    let report = String::from_utf8_lossy(&scenario.output()?.stdout).into_owned();
    let violation = report.lines().find(|line| line.contains(bug.violation));
    let violation =
        violation.with_context(|| format!("{SCENARIO} does not detect {}:\n{report}", bug.name))?;
    progress::print_line(&format!("{}: {violation}", bug.name));
    Ok(())
}
