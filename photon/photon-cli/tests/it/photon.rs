//! Runs the CLI binary with an isolated context file.

use std::{path::Path, process::Command};

use tempfile::TempDir;

/// A temporary home directory.
pub(crate) struct Home(TempDir);

/// The exit code and output of one command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Home {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Runs `photon` with `args`. The home directory is replaced by `~` in the output.
    pub(crate) fn photon(&self, args: &[&str]) -> CommandOutput {
        let output = Command::new(env!("CARGO_BIN_EXE_photon-cli"))
            .args(args)
            .current_dir(self.path())
            .env_clear()
            .env("PHOTON_CONFIG", self.path().join("contexts.toml"))
            .output()
            .unwrap();
        let text = |bytes: Vec<u8>| {
            String::from_utf8(bytes).unwrap().replace(&self.path().display().to_string(), "~")
        };
        CommandOutput {
            code: output.status.code().unwrap(),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// Runs `photon`, asserts that it succeeds, and returns its stdout.
    pub(crate) fn run_ok(&self, args: &[&str]) -> String {
        let output = self.photon(args);
        assert_eq!(output.code, 0, "{args:?}: {}", output.stderr);
        output.stdout
    }
}
