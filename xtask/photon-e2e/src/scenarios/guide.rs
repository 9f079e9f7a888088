//! Types the commands of a page of the documentation into a shell, all of them and as they stand there, so that a guide that is
//! wrong fails here and not at somebody's terminal.
//!
//! What is typed are the blocks that are marked `sh`, in the folder in which the guide is begun. Here that is one of the scenario's
//! own, which is also the person's home. `docs/operations/operating.md` uses addresses 127.0.1.x.

use std::{fmt::Write as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::{Run, say};
use crate::{cloud::binary, process::Process, wait::wait_for};

const GUIDE: &str = include_str!("../../../../docs/operations/operating.md");
/// Longest time that all commands together may take.
const ENDS_AT_MOST: Duration = Duration::from_secs(300);
/// Ends the shell at the first command that fails, and what it has started with it.
const SHELL: &str = "set -euo pipefail\ntrap 'kill -9 $(jobs -p) 2> /dev/null || true' EXIT\n";

/// A cluster of three, a replaced node, a backup and a restore, by the guide's own words.
pub(super) async fn guide_works_as_it_is_typed(run: Run) -> Result<()> {
    type_all("docs/operations/operating.md", GUIDE, &run.folder, &[]).await
}

/// Types all commands of a page in a folder, with these variables besides those that everybody has.
///
/// # Errors
/// When a command fails, with the last words.
pub(super) async fn type_all(page: &str, guide: &str, folder: &Path, variables: &[&str]) -> Result<()> {
    let (script, commands) = script(page, guide)?;
    let (file, log) = (folder.join("guide.sh"), folder.join("guide.log"));
    std::fs::write(&file, script)?;
    let binaries = binary("photon")?.parent().map(Path::to_owned).context("our binaries are nowhere")?;
    let (home, path) =
        (format!("HOME={}", folder.display()), format!("PATH={}:/usr/bin:/bin", binaries.display()));
    let (folder, file) = (format!("--chdir={}", folder.display()), file.display().to_string());
    let environment = ["--ignore-environment", &folder, &home, &path];
    let words = [&environment[..], variables, &["bash", &file]].concat();
    let mut shell = Process::start("env", &words, &log)?;
    let ended = wait_for("the guide's commands", ENDS_AT_MOST, async || shell.ended().ok().flatten()).await?;
    ensure!(ended.success(), "the guide does not work; its last words are:\n{}", shell.last_words());
    say(&format!("{commands} blocks of commands were typed"));
    Ok(())
}

/// All that is to be typed, with a word before each block about where it stands, and how many blocks there are.
fn script(page: &str, guide: &str) -> Result<(String, usize)> {
    let (mut script, mut blocks, mut typed) = (SHELL.to_owned(), 0, false);
    for (number, line) in (1..).zip(guide.lines()) {
        match (line, typed) {
            ("```sh", false) => {
                (blocks, typed) = (blocks + 1, true);
                writeln!(script, "echo '{page}, line {number}'")?;
            }
            ("```", true) => typed = false,
            (line, true) => writeln!(script, "{line}")?,
            _ => {}
        }
    }
    ensure!(blocks > 0 && !typed, "the guide has no commands, or a block without an end");
    Ok((script, blocks))
}
