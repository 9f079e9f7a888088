//! The web console's npm tools, which only its linters and browser tests need. They are cached outside the
//! clone.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::Result;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use crate::{cache, process::output};

/// Copies the console of the workspace at `root` to the new directory `target`, and links its `node_modules`
/// there.
///
/// # Errors
/// When the packages cannot be installed, or the copy fails.
pub fn stage(root: &Path, target: &Path) -> Result<()> {
    let source = root.join("photon/photon-console");
    let digest = HEXLOWER.encode(&Sha256::digest(fs::read(source.join("package-lock.json"))?));
    let tools = cache::dir()?.join(format!("suites/console-{digest:.16}"));
    fs::create_dir_all(&tools)?;
    let lock = fs::File::create(tools.join("lock"))?;
    lock.lock()?;
    if !tools.join("ready").exists() {
        for file in ["package.json", "package-lock.json"] {
            fs::copy(source.join(file), tools.join(file))?;
        }
        output(Command::new("npm").args(["ci", "--ignore-scripts", "--no-audit"]).current_dir(&tools))?;
        fs::write(tools.join("ready"), "")?;
    }
    fs::create_dir(target)?;
    let entries = fs::read_dir(source)?.flatten().filter(|entry| entry.file_name() != "node_modules");
    output(Command::new("cp").arg("-r").args(entries.map(|entry| entry.path())).arg(target))?;
    Ok(symlink(tools.join("node_modules"), target.join("node_modules"))?)
}
