//! A TCP relay without any HTTP logic, which shows the kernel's cost of a proxied keep-alive request.
//!
//! A proxy that uses sockets receives and sends each request and each response, so it cannot use much less CPU
//! time than this. On loopback, a send also includes the receiver's TCP processing and its wake-up.

use std::{fs, path::Path, process::Command};

use anyhow::Result;

use crate::process::{Process, output, spawn};

/// The relay's name in the results.
pub(super) const NAME: &str = "relay";
const SOURCE: &str = include_str!("relay.c");

/// Compiles the relay in the new directory `dir`, and starts it with the command prefix `wrapper`.
pub(super) fn start(wrapper: &[&str], dir: &Path, port: u16, backend_port: u16) -> Result<Process> {
    fs::create_dir(dir)?;
    fs::write(dir.join("relay.c"), SOURCE)?;
    output(Command::new("cc").args(["-O2", "-o", NAME, "relay.c"]).current_dir(dir))?;
    let program = dir.join(NAME).display().to_string();
    let port = port.to_string();
    let backend_port = backend_port.to_string();
    spawn(&[wrapper, &[&program, &port, &backend_port]].concat(), &dir.join("log"))
}
