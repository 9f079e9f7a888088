//! The programs that are loaded into the kernel are those that their sources make.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};

use crate::workspace;

/// Where their sources are, and what the objects there are called.
const PROGRAMS: [(&str, &str); 2] =
    [("fiberlb/fiberlb-xdp/bpf", "fiberlb.o"), ("prismnet/prismnet-ebpf/bpf", "prismnet.o")];

/// Compiles them, and compares.
pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let findings = PROGRAMS.iter().map(|(folder, object)| compare(root, folder, object));
    Ok(findings.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
}

fn compare(root: &Path, folder: &str, object: &str) -> Result<Option<String>> {
    let (script, made) = (root.join(folder).join("compile.sh"), workspace::target().join(object));
    fs::create_dir_all(workspace::target())?;
    let compiled = Command::new(&script).arg(&made).output();
    let compiled = compiled.with_context(|| format!("{} cannot be started", script.display()))?;
    if !compiled.status.success() {
        return Ok(Some(format!("{folder}: {}", String::from_utf8_lossy(&compiled.stderr))));
    }
    let kept = fs::read(root.join(folder).join(object)).unwrap_or_default();
    let finding = format!("{folder}/{object} is not what its sources make; type {folder}/compile.sh");
    Ok((fs::read(&made)? != kept).then_some(finding))
}
