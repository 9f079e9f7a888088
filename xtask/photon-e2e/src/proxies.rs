//! Starts nginx, HAProxy and Envoy, which scenarios and benchmarks compare with FiberLB.

pub(crate) mod envoy;

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use crate::process::Process;

/// What clients speak to a balancer. The server behind it has HTTP in the clear.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Speech<'a> {
    Http,
    /// The file has the certificate and its key.
    Https(&'a Path),
    /// Whatever it is, it passes as it is.
    Tcp,
}

/// Starts nginx, HAProxy or Envoy with these settings, in the foreground; `wrapper` is a command that does so, or empty.
///
/// # Errors
/// When it cannot be started, or the folder is there already.
pub(crate) fn start_proxy(program: &str, wrapper: &[&str], folder: &Path, settings: &str) -> Result<Process> {
    fs::create_dir(folder)?;
    // Envoy goes by the name's end.
    let file = folder.join("settings.json");
    fs::write(&file, settings)?;
    let (home, file) = (folder.display().to_string(), file.display().to_string());
    let arguments = match program {
        "nginx" => vec!["-p", &home, "-c", &file],
        "haproxy" => vec!["-db", "-f", &file],
        _ => vec!["--disable-hot-restart", "--concurrency", "1", "--log-level", "error", "-c", &file],
    };
    let words = [wrapper, &[program], &arguments[..]].concat();
    let (first, others) = words.split_first().context("there is no program")?;
    Process::start(first, others, &folder.join("log"))
}
