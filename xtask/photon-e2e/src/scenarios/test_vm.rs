//! Test VMs: Debian's kernel in QEMU, with busybox and a scenario's files.
//!
//! The CPU is emulated, so that the VMs run on any test host.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::suites::{cached_dir, run_in_dir};
use crate::process::install_hint;

const KERNEL: &str = include_str!("test_vm/kernel.sh");
const INITRAMFS: &str = include_str!("test_vm/initramfs.sh");
const COMMON_QEMU_ARGS: &str =
    "-nodefaults -no-user-config -no-reboot -display none -serial stdio -machine q35 -accel tcg -cpu max";
/// Includes `no_timer_check`, because the kernel's timer check fails when QEMU is starved on a busy host.
pub(super) const KERNEL_ARGUMENTS: &str = "console=ttyS0 quiet panic=-1 no_timer_check";
/// The kernel modules that every VM needs for its virtio network card.
const MODULES: &str = "kernel/drivers/virtio kernel/drivers/net/virtio_net.ko* kernel/drivers/net/net_failover.ko* \
    kernel/net/core/failover.ko*";

/// The contents of a VM's initramfs.
#[derive(Debug)]
pub(super) struct Contents<'a> {
    /// The init script, which busybox runs.
    pub(super) init: &'a str,
    /// The init script's arguments.
    pub(super) arguments: &'a str,
    /// File patterns of additional kernel modules.
    pub(super) modules: &'a str,
    /// Programs to copy to `/programs`, and directories to copy to the same path.
    pub(super) extra_paths: &'a [&'a Path],
}

/// Returns the cache directory of Debian's kernel. The first call downloads it, which needs the host's
/// network.
pub(super) fn kernel() -> Result<PathBuf> {
    cached_dir("debian-cloud-kernel", |dir| {
        fs::write(dir.join("kernel.sh"), KERNEL)?;
        run_in_dir(dir, Command::new("sh").arg("kernel.sh")).map(drop)
    })
}

/// Builds a VM's files in `dir`. Returns QEMU's arguments, to which the caller adds memory and devices.
pub(super) fn build(dir: &Path, contents: &Contents<'_>) -> Result<Vec<String>> {
    let kernel = build_initramfs(dir, contents)?;
    let boot_args = [
        ["-kernel", &kernel.display().to_string()],
        ["-initrd", &format!("{}/initramfs", dir.display())],
        ["-append", &format!("{KERNEL_ARGUMENTS} -- {}", contents.arguments)],
    ];
    Ok(boot_args.concat().into_iter().chain(COMMON_QEMU_ARGS.split_whitespace()).map(str::to_owned).collect())
}

/// Builds the file `initramfs` in `dir`, and returns the path of the matching kernel.
pub(super) fn build_initramfs(dir: &Path, contents: &Contents<'_>) -> Result<PathBuf> {
    let kernel = kernel()?;
    run_in_dir(dir, Command::new("busybox").arg("true"))?;
    fs::write(dir.join("initramfs.sh"), INITRAMFS)?;
    fs::write(dir.join("init.sh"), contents.init)?;
    let modules = format!("{MODULES} {}", contents.modules);
    let mut command = Command::new("sh");
    command.arg("initramfs.sh").arg(&kernel).arg(modules).args(contents.extra_paths);
    run_in_dir(dir, &mut command)?;
    Ok(kernel.join("vmlinuz"))
}

/// Returns the path of a program to copy into a VM.
pub(super) fn find_system_program(program: &str) -> Result<PathBuf> {
    let dirs = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(Path::new);
    let mut paths = dirs.iter().map(|dir| dir.join(program));
    let path = paths.find(|path| path.exists());
    path.with_context(|| format!("{program} is not installed{}", install_hint(program)))
}
