//! Reads passwords: without echo from a terminal, and otherwise one line each from stdin.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use anyhow::{Context as _, Result, ensure};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::failure::Misuse;

const LINE_BYTES_MAX: u64 = 4 << 10;

pub(crate) fn read(prompt: &str) -> Result<String> {
    read_secret(prompt, "password")
}

/// `kind` names the secret in errors.
pub(super) fn read_secret(prompt: &str, kind: &str) -> Result<String> {
    let line = if io::stdin().is_terminal() { read_hidden(prompt) } else { read_line() };
    let line = line.with_context(|| format!("the {kind} cannot be read"))?;
    let password = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    ensure!(!password.is_empty(), Misuse(format!("the {kind} is empty")));
    Ok(password.to_owned())
}

/// Like [`read`], but a terminal is asked twice.
pub(crate) fn read_new() -> Result<String> {
    let password = read("New password")?;
    let is_confirmed = !io::stdin().is_terminal() || read("Repeat it")? == password;
    ensure!(is_confirmed, Misuse("the two passwords differ".to_owned()));
    Ok(password)
}

fn read_hidden(prompt: &str) -> io::Result<String> {
    let original = tcgetattr(io::stdin())?;
    let mut hidden = original.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    let line = write!(io::stderr(), "{prompt}: ").and_then(|()| read_line());
    tcsetattr(io::stdin(), OptionalActions::Now, &original)?;
    line
}

fn read_line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line)?;
    Ok(line)
}
