//! Runs scenarios that are shell scripts, each in namespaces of its own.

use std::{fs, process::Command};

use anyhow::Result;

use super::{
    Run,
    instances::leaks::ProcessCleanup,
    networks::testbed::{keep_namespaces, keep_programs},
    suites::done,
};
use crate::{cloud::binary, isolated::Isolated, namespace::Namespace};

/// Runs the script at this path below the scenarios, and reports the lines that it leaves in the file `notes`.
pub(super) async fn script(run: Run, path: &'static str) -> Result<()> {
    let work = move || async move {
        let _processes = ProcessCleanup::new(vec![Namespace::here()?])?;
        keep_programs()?;
        keep_namespaces()?;
        let script = format!("{}/src/scenarios/{path}", env!("CARGO_MANIFEST_DIR"));
        done(&run.folder, Command::new("bash").arg(script).env("PHOTON", binary("photon")?))?;
        for line in fs::read_to_string(run.folder.join("notes")).unwrap_or_default().lines() {
            super::say(line);
        }
        Ok(())
    };
    Isolated::start(work).outcome().await
}
