//! Checks compatibility with released messages, flags and settings.
//!
//! The folder `released` has what clients, scripts and configuration files of released versions use. Whatever of it today's
//! build lacks is a finding. New things are no business of this check until they are released and written down too.

mod interface;
mod programs;
mod wire;

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use crate::binaries;

const FOLDER: &str = "xtask/xtask/released";
const MESSAGES: &str = "messages.txt";
const INTERFACE: &str = "interface.txt";

/// Everything that was released and is gone or narrower.
pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let folder = root.join(FOLDER);
    let text = fs::read_to_string(folder.join(MESSAGES)).with_context(|| format!("{FOLDER}/{MESSAGES}"))?;
    let mut findings = wire::missing(&wire::read(&text), &wire::definitions(root)?);
    findings.extend(programs::check(&folder)?);
    let released = fs::read_to_string(folder.join(INTERFACE)).context(INTERFACE)?;
    findings.extend(interface::missing(&binaries::build_for_tests()?, &released)?);
    Ok(findings)
}

/// Writes today's messages, flags and settings down as released.
///
/// # Errors
/// When a protobuf file cannot be compiled, or the list not be written.
pub(crate) fn record(root: &Path) -> Result<()> {
    let file = root.join(FOLDER).join(INTERFACE);
    let mut lines = interface::describe(&binaries::build_for_tests()?)?;
    lines.extend(fs::read_to_string(&file).context(INTERFACE)?.lines().map(str::to_owned));
    fs::write(file, Vec::from_iter(lines).join("\n") + "\n").context(INTERFACE)?;
    let text = wire::write(&wire::definitions(root)?);
    fs::write(root.join(FOLDER).join(MESSAGES), text).context("the list cannot be written")
}
