//! Test VMs: Debian's kernel in QEMU, with busybox and a scenario's files.
//!
//! The processor is emulated, so that they run wherever tests do.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::suites::{done, kept};

const KERNEL: &str = include_str!("test_vm/kernel.sh");
const INITRAMFS: &str = include_str!("test_vm/initramfs.sh");
/// What all of them are.
const COMPUTER: &str =
    "-nodefaults -no-user-config -no-reboot -display none -serial stdio -machine q35 -accel tcg -cpu max";
/// On a busy machine, QEMU has too little time for the kernel's check of its timer.
pub(super) const KERNEL_ARGUMENTS: &str = "console=ttyS0 quiet panic=-1 no_timer_check";
/// What all of them need, which have a network card of virtio's.
const MODULES: &str = "kernel/drivers/virtio kernel/drivers/net/virtio_net.ko* kernel/drivers/net/net_failover.ko* \
    kernel/net/core/failover.ko*";

/// What is in a computer's memory when it starts.
#[derive(Debug)]
pub(super) struct Contents<'a> {
    /// The first process, as a script for busybox.
    pub(super) init: &'a str,
    /// Its arguments.
    pub(super) arguments: &'a str,
    /// More of the kernel's modules: patterns of their files.
    pub(super) modules: &'a str,
    /// Programs, which are in `/programs` then, and folders, which are at the same place.
    pub(super) things: &'a [&'a Path],
}

/// Where Debian's kernel is kept. The first time, it is fetched, which takes the machine's own network.
///
/// # Errors
/// When apt does not have it.
pub(super) fn kernel() -> Result<PathBuf> {
    kept("debian-cloud-kernel", |folder| {
        fs::write(folder.join("kernel.sh"), KERNEL)?;
        done(folder, Command::new("sh").arg("kernel.sh")).map(drop)
    })
}

/// Puts a computer together in a folder. Returns QEMU's arguments, to which its memory and its devices have to be added.
///
/// # Errors
/// When something is not installed.
pub(super) fn build(folder: &Path, contents: &Contents<'_>) -> Result<Vec<String>> {
    let kernel = fill(folder, contents)?;
    let own = [
        ["-kernel", &kernel.display().to_string()],
        ["-initrd", &format!("{}/initramfs", folder.display())],
        ["-append", &format!("{KERNEL_ARGUMENTS} -- {}", contents.arguments)],
    ];
    Ok(own.concat().into_iter().chain(COMPUTER.split_whitespace()).map(str::to_owned).collect())
}

/// Makes the file `initramfs` in a folder, which has everything that is in a computer's memory when it starts. Returns its kernel.
///
/// # Errors
/// When something is not installed.
pub(super) fn fill(folder: &Path, contents: &Contents<'_>) -> Result<PathBuf> {
    let kernel = kernel()?;
    done(folder, Command::new("busybox").arg("true"))?;
    fs::write(folder.join("initramfs.sh"), INITRAMFS)?;
    fs::write(folder.join("init.sh"), contents.init)?;
    let modules = format!("{MODULES} {}", contents.modules);
    let mut fill = Command::new("sh");
    fill.arg("initramfs.sh").arg(&kernel).arg(modules).args(contents.things);
    done(folder, &mut fill)?;
    Ok(kernel.join("vmlinuz"))
}
