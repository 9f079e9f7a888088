//! Relays the output of a stage's child process: progress goes to the status line, and the rest is printed.

use std::{
    fs::File,
    io::Read as _,
    process::{Command, ExitStatus},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use tempfile::NamedTempFile;

use crate::{progress, workspace};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Cargo's routine messages start with one of these, right-aligned in 12 columns.
const CARGO_VERBS: [&str; 7] =
    ["Checking", "Compiling", "Documenting", "Downloaded", "Downloading", "Finished", "Generated"];

/// What to do with a line of output.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Line {
    Print,
    Hide,
    Status(String),
}

/// Runs a command, and relays each line of its stdout and stderr as `classify` decides.
pub(crate) fn run(command: &mut Command, classify: impl FnMut(&str) -> Line) -> Result<()> {
    run_with_stdout(command, None, classify)
}

/// Like [`run`], but can send stdout to a file instead.
pub(crate) fn run_with_stdout(
    command: &mut Command,
    stdout: Option<File>,
    mut classify: impl FnMut(&str) -> Line,
) -> Result<()> {
    let status = follow(command, stdout, |line| match classify(line) {
        Line::Print => progress::print_line(line),
        Line::Hide => {}
        Line::Status(status) => progress::set_status(status),
    })?;
    // The stage may continue with a command that reports no status.
    progress::set_status(String::new());
    workspace::check_status(command, status)
}

/// Runs a command with its latest line as the status, and prints its output only if it fails.
pub(crate) fn run_quietly(command: &mut Command) -> Result<()> {
    let mut output = Vec::new();
    let result = run(command, |line| match classify_cargo(line) {
        Line::Print => {
            output.push(line.to_owned());
            if line.is_empty() { Line::Hide } else { Line::Status(line.trim().to_owned()) }
        }
        other => other,
    });
    result.inspect_err(|_| progress::print_line(&output.join("\n")))
}

/// Hides cargo's routine messages, and turns its progress bar into a status.
pub(crate) fn classify_cargo(line: &str) -> Line {
    if let Some(bar) = line.strip_prefix("    Building [")
        && let Some((_, steps)) = bar.split_once("] ")
    {
        return Line::Status(format!("compiling {}", steps.trim()));
    }
    let is_routine = line.get(..12).is_some_and(|verb| CARGO_VERBS.contains(&verb.trim_start()));
    if is_routine { Line::Hide } else { Line::Print }
}

/// Calls `on_line` for each line that a command writes, until it exits.
///
/// The output goes through a file. A pipe would block us while a leaked grandchild holds it, and would
/// break while the child cleans up after Ctrl-C.
fn follow(command: &mut Command, stdout: Option<File>, mut on_line: impl FnMut(&str)) -> Result<ExitStatus> {
    let log = NamedTempFile::new()?;
    let mut reader = log.reopen()?;
    let writer = log.into_file();
    command.stderr(writer.try_clone()?);
    command.stdout(stdout.unwrap_or(writer));
    let program = command.get_program().to_owned();
    let mut child = command.spawn().with_context(|| format!("{} cannot be started", program.display()))?;
    let mut pending = Vec::new();
    loop {
        let status = child.try_wait()?;
        reader.read_to_end(&mut pending)?;
        let complete_bytes = match status {
            Some(_) => pending.len(),
            None => pending.iter().rposition(|byte| b"\r\n".contains(byte)).map_or(0, |last| last + 1),
        };
        // Cargo ends its progress bar with a carriage return, and may erase it with this sequence.
        let text = String::from_utf8_lossy(&pending[..complete_bytes]).replace("\x1b[K", "");
        text.split_terminator(['\r', '\n']).for_each(&mut on_line);
        pending.drain(..complete_bytes);
        if let Some(status) = status {
            return Ok(status);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("timeout");
        command.args(["60", "sh", "-c", script]);
        command
    }

    #[test]
    fn lines_of_both_streams_arrive_while_the_child_runs() {
        let dir = tempfile::tempdir().unwrap();
        let script = r"printf 'one\rt'; until [ -e seen ]; do sleep 0.01; done; echo wo >&2; printf '\n\377'";
        let mut lines = Vec::new();

        let status = follow(shell(script).current_dir(&dir), None, |line| {
            lines.push(line.to_owned());
            File::create(dir.path().join("seen")).unwrap();
        });

        assert!(status.unwrap().success());
        assert_eq!(lines, ["one", "two", "", "\u{fffd}"]);
    }

    #[test]
    fn exit_status_decides_the_result() {
        run_quietly(&mut shell("echo error")).unwrap();
        let error = run_quietly(&mut shell("exit 3")).unwrap_err();
        assert!(error.to_string().contains("exit status: 3"), "{error}");
    }

    #[test]
    fn cargo_diagnostics_are_printed_and_progress_is_not() {
        let bar = "    Building [==>     ] 12/345: syn, libc   ";
        assert_eq!(classify_cargo(bar), Line::Status("compiling 12/345: syn, libc".to_owned()));
        assert_eq!(classify_cargo("   Compiling syn v2.0.0"), Line::Hide);
        for line in ["error[E0308]: mismatched types", "", "    Blocking waiting for file lock"] {
            assert_eq!(classify_cargo(line), Line::Print, "{line}");
        }
    }
}
