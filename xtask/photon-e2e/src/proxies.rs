//! Starts nginx, HAProxy and Envoy, which scenarios and benchmarks compare with FiberLB.

pub(crate) mod envoy;

use std::{fs, path::Path};

use anyhow::Result;

use crate::process::{Process, spawn};

/// The protocol between clients and a balancer. The backend always uses plaintext HTTP.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrontendProtocol<'a> {
    Http,
    /// The file contains the certificate and its key.
    Https(&'a Path),
    /// Bytes are forwarded without being parsed.
    Tcp,
}

/// Starts nginx, HAProxy or Envoy in the foreground. `wrapper` is an optional command prefix, and `dir` must
/// not exist yet.
pub(crate) fn start_proxy(program: &str, wrapper: &[&str], dir: &Path, settings: &str) -> Result<Process> {
    fs::create_dir(dir)?;
    // Envoy selects the format by file extension.
    let file = dir.join("settings.json");
    fs::write(&file, settings)?;
    let prefix = dir.display().to_string();
    let file = file.display().to_string();
    let arguments = match program {
        "nginx" => vec!["-p", &prefix, "-c", &file],
        "haproxy" => vec!["-db", "-f", &file],
        _ => vec!["--disable-hot-restart", "--concurrency", "1", "--log-level", "error", "-c", &file],
    };
    let command = [wrapper, &[program], &arguments[..]].concat();
    spawn(&command, &dir.join("log"))
}
