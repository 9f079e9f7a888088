//! Checks that the committed eBPF objects match their sources.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};

use crate::workspace;

/// Each program's source directory and object file.
const PROGRAMS: [(&str, &str); 2] =
    [("fiberlb/fiberlb-xdp/bpf", "fiberlb.o"), ("prismnet/prismnet-ebpf/bpf", "prismnet.o")];

/// Recompiles each program and compares it with the committed object.
pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let findings = PROGRAMS.iter().map(|(dir, object)| compare(root, dir, object));
    Ok(findings.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
}

fn compare(root: &Path, dir: &str, object: &str) -> Result<Option<String>> {
    let script = root.join(dir).join("compile.sh");
    let fresh_object = workspace::target().join(object);
    fs::create_dir_all(workspace::target())?;
    let output = Command::new(&script).arg(&fresh_object).output();
    let output = output.with_context(|| format!("{} cannot be started", script.display()))?;
    if !output.status.success() {
        return Ok(Some(format!("{dir}: {}", String::from_utf8_lossy(&output.stderr))));
    }
    let committed = fs::read(root.join(dir).join(object)).unwrap_or_default();
    let finding = format!("{dir}/{object} does not match its sources; run {dir}/compile.sh");
    Ok((fs::read(&fresh_object)? != committed).then_some(finding))
}
