//! Starts QEMU as for a guest, but without disks or networks, and finds the other programs that guests need.

use std::{
    env, fs,
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use nix::unistd::{Gid, Uid};
use tokio::process::Command;

use super::{
    Hypervisor, accelerator::Accelerator, arguments::SANDBOX, exports::DAEMON, files::TUN_DEVICE, tpm,
};
use crate::{
    confinement::{Confinement, Identity, find_program},
    hardware::Firmware,
    images::tools::{GROUP, QEMU_IMG, first_error_line},
};

/// Loads the firmware, and reads monitor commands from stdin.
const ARGUMENTS: &str = "-nodefaults -no-user-config -display none -machine q35 -m 16 -S -monitor stdio";
/// Where QEMU's firmware and modules are, below its prefix.
const DATA_DIRS: [&str; 4] = ["share/qemu", "share/seabios", "lib/x86_64-linux-gnu/qemu", "lib/qemu"];
/// Changes to libraries show in these.
const LIBRARY_PATHS: [&str; 3] = ["/etc/ld.so.cache", "/usr/lib/x86_64-linux-gnu", "/usr/lib64"];

/// What a guest needs a file for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Start,
    Disks,
    Uefi,
    Tpm,
}

/// Identifies the state of the files that QEMU uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Fingerprint(Vec<Option<[i64; 3]>>);

/// Runs QEMU until it has loaded its firmware. With `uses_namespaces`, it gets the confinement of a guest. A
/// container may forbid that, and a wrapper script may need files that are hidden there.
pub(super) async fn run(qemu: &Path, accelerator: &Accelerator, uses_namespaces: bool) -> io::Result<()> {
    let program = find_program(qemu)?;
    let groups = accelerator.group.into_iter().map(Gid::from_raw).collect();
    let identity = Identity { user: Uid::from_raw(GROUP), group: Gid::from_raw(GROUP), groups };
    let confinement = Confinement::new(&program, Some(identity), uses_namespaces)?;
    let (commands, mut writer) = io::pipe()?;
    writer.write_all(b"quit\n")?;
    let mut command = Command::new(program);
    command.args(ARGUMENTS.split(' ')).args(["-sandbox", SANDBOX, "-accel", &accelerator.option(0)]);
    command.stdin(commands).kill_on_drop(true);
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

impl Hypervisor {
    /// Returns why QEMU does not start.
    pub(crate) async fn try_qemu(&self) -> Option<String> {
        let inner = &self.0;
        let error = run(&inner.qemu, &inner.accelerator, inner.confinement_failure.is_none()).await.err()?;
        Some(format!("{} does not start: {error}", inner.qemu.display()))
    }

    /// Whether QEMU has run with the confinement that guests get.
    pub(crate) fn has_tried_qemu(&self) -> bool {
        self.0.confinement_failure.is_none()
    }

    /// Returns the files besides QEMU's own that guests need, each with whether it is usable. Blocks.
    pub(crate) fn dependencies(&self) -> Vec<(PathBuf, Need, bool)> {
        let mut files = vec![(PathBuf::from(TUN_DEVICE), Need::Start, Path::new(TUN_DEVICE).exists())];
        let programs = [
            (self.0.guard.program.clone(), Need::Start),
            (QEMU_IMG.into(), Need::Disks),
            (DAEMON.into(), Need::Disks),
            (tpm::PROGRAM.into(), Need::Tpm),
        ];
        for (program, need) in programs {
            let metadata = find_program(&program).and_then(fs::metadata);
            let is_usable = metadata.is_ok_and(|metadata| metadata.is_file() && metadata.mode() & 0o111 != 0);
            files.push((program, need, is_usable));
        }
        for name in Firmware::Uefi.files().into_iter().flat_map(<[_; 2]>::from) {
            let path = self.0.ovmf_dir.join(name);
            let is_usable = path.is_file();
            files.push((path, Need::Uefi, is_usable));
        }
        files
    }

    /// Starting QEMU costs far more than this, so a change of it decides when to do that. Blocks.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let program = find_program(&self.0.qemu).unwrap_or_default();
        let prefix = program.ancestors().nth(2).unwrap_or(&program);
        let entries = DATA_DIRS.iter().flat_map(|dir| fs::read_dir(prefix.join(dir))).flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.extend(LIBRARY_PATHS.iter().chain([&super::kvm::DEVICE]).map(PathBuf::from));
        paths.push(program);
        let identify = |path: &PathBuf| {
            let metadata = fs::metadata(path).ok()?;
            Some([metadata.ino().cast_signed(), metadata.ctime(), metadata.ctime_nsec()])
        };
        Fingerprint(paths.iter().map(identify).collect())
    }
}
