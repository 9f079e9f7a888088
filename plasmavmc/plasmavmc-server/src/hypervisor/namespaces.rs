//! Checks that this node's QEMU works in its confinement. A container may forbid namespaces, and a wrapper script
//! may need files that are hidden there. Guests must start nevertheless.

use std::{
    env,
    io::{self, Write as _},
    path::Path,
};

use nix::unistd::{Gid, Uid};
use tokio::process::Command;

use crate::{
    confinement::{Confinement, Identity, find_program},
    images::tools::{GROUP, first_error_line},
};

/// Loads the firmware, and reads monitor commands from stdin.
const ARGUMENTS: &str =
    "-nodefaults -no-user-config -display none -machine q35 -accel tcg,tb-size=1 -m 16 -S -monitor stdio";

pub(super) async fn probe(qemu: &Path) -> io::Result<()> {
    let program = find_program(qemu)?;
    let identity = Identity { user: Uid::from_raw(GROUP), group: Gid::from_raw(GROUP), groups: Vec::new() };
    let confinement = Confinement::new(&program, Some(identity), true)?;
    let (commands, mut writer) = io::pipe()?;
    writer.write_all(b"quit\n")?;
    let mut command = Command::new(program);
    command.args(ARGUMENTS.split(' ')).stdin(commands).kill_on_drop(true);
    command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
    // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
    unsafe { command.pre_exec(move || confinement.enter()) };
    let output = command.output().await?;
    if output.status.success() {
        return Ok(());
    }
    let stderr_text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(
        first_error_line(&stderr_text).map_or_else(|| output.status.to_string(), str::to_owned),
    ))
}
