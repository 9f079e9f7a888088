//! Checks compatibility with released messages, flags and settings.
//!
//! The directory `released` lists everything that the clients, scripts and configuration files of released
//! versions may use. Anything that the current build lacks is a finding. New items are not checked until they
//! are released and recorded.

mod interface;
mod programs;
mod wire;

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use crate::binaries;

const RELEASED_DIR: &str = "xtask/xtask/released";
const MESSAGES: &str = "messages.txt";
const INTERFACE: &str = "interface.txt";

/// Reports every released item that was removed or narrowed, and every new streaming RPC of a released service.
pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let dir = root.join(RELEASED_DIR);
    let text =
        fs::read_to_string(dir.join(MESSAGES)).with_context(|| format!("{RELEASED_DIR}/{MESSAGES}"))?;
    let released_wire = wire::read(&text);
    let current_wire = wire::definitions(root)?;
    let mut findings = wire::missing(&released_wire, &current_wire);
    findings.extend(wire::added_streams(&released_wire, &current_wire));
    findings.extend(wire::unrewritten_crates(root)?);
    findings.extend(programs::check(&dir)?);
    let released = fs::read_to_string(dir.join(INTERFACE)).context(INTERFACE)?;
    findings.extend(interface::missing(&binaries::build_for_tests()?, &released)?);
    Ok(findings)
}

/// Records the current messages, flags and settings as released.
pub(crate) fn record(root: &Path) -> Result<()> {
    let file = root.join(RELEASED_DIR).join(INTERFACE);
    let mut lines = interface::describe(&binaries::build_for_tests()?)?;
    lines.extend(fs::read_to_string(&file).context(INTERFACE)?.lines().map(str::to_owned));
    fs::write(file, Vec::from_iter(lines).join("\n") + "\n").context(INTERFACE)?;
    let text = wire::write(&wire::definitions(root)?);
    fs::write(root.join(RELEASED_DIR).join(MESSAGES), text).context("the list cannot be written")
}
