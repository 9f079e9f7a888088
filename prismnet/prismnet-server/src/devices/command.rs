//! Runs `nft` and `iptables` on the reconciler's thread.

use std::{
    env, io,
    path::PathBuf,
    process::{Command, Stdio},
};

/// Returns the program's output. Fails with [`io::ErrorKind::NotFound`] if it is not installed.
pub(super) fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let file = dirs.map(|dir| dir.join(program)).find(|file| file.is_file());
    let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{program} is not installed"));
    let output = Command::new(file.ok_or_else(missing)?).args(arguments).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let log = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program}: {}", log.lines().next().unwrap_or_default())))
}
