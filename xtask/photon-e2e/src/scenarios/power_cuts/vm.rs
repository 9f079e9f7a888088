//! A QEMU VM whose power can be cut. It runs only LightningSTOR on Debian's kernel, and records all writes to
//! its disk.
//!
//! QEMU uses a single I/O thread, so that the recording is written sequentially and has no holes when QEMU is
//! killed.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use rand::Rng;

use super::{outage::Outage, recording};
use crate::{
    cloud::{binary, is_ready},
    process::{Process, install_hint},
    scenarios::{
        suites::run_in_dir,
        test_vm::{self, Contents},
    },
    wait::Timeout,
};

const INIT: &str = include_str!("init.sh");
/// The disk is a sparse file. LightningSTOR keeps 1 GiB free.
const DISK_BYTES: u64 = 4 << 30;
/// The disk image as of the last boot.
const DISK: &str = "disk";
/// The working copy of the disk that the VM writes to.
const WORKING_DISK: &str = "running";
const RECORDING: &str = "recording";
const HARDWARE_ARGS: &str = "-m 512 -object main-loop,id=main-loop,thread-pool-max=1 \
    -blockdev driver=blklogwrites,node-name=recorded,file=running,log=recording \
    -device virtio-blk-pci,drive=recorded,discard=off,write-zeroes=off -device virtio-net-pci,netdev=net,romfile=";
const MODULES: &str = "kernel/drivers/block/virtio_blk.ko*";
const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// The VM, which is killed on drop.
#[derive(Debug)]
pub(super) struct RecordedVm {
    dir: PathBuf,
    qemu_args: Vec<String>,
    admin_port: u16,
    qemu: Option<Process>,
}

impl RecordedVm {
    /// Builds the VM in `dir`. Its disk has the contents of `home` at the same path. `ports` are forwarded to
    /// its loopback interface, and the second is the admin port.
    pub(super) fn build(dir: &Path, home: &Path, ports: [u16; 3]) -> Result<Self> {
        let program = binary("lightningstor")?;
        let home_path = home.display();
        let arguments = format!(
            "{home_path} /programs/lightningstor serve --config {home_path}/config/lightningstor.toml"
        );
        let contents = Contents {
            init: INIT,
            arguments: &arguments,
            modules: MODULES,
            extra_paths: &[program.as_path()],
        };
        let mut qemu_args = test_vm::build(dir, &contents)?;
        qemu_args.extend(device_args(dir, ports));
        File::create(dir.join(DISK))?.set_len(DISK_BYTES)?;
        let options = ["-q", "-J", "size=8", "-E", "lazy_itable_init=0", "-d"];
        run_in_dir(dir, Command::new("mkfs.ext4").args(options).arg(home).arg(DISK))?;
        Ok(Self { dir: dir.to_owned(), qemu_args, admin_port: ports[1], qemu: None })
    }

    /// Boots the VM and waits until LightningSTOR is ready.
    pub(super) async fn start(&mut self) -> Result<()> {
        run_in_dir(&self.dir, Command::new("cp").args(["--sparse=always", DISK, WORKING_DISK]))?;
        File::create(self.dir.join(RECORDING))?;
        let qemu = Process::start("qemu-system-x86_64", &self.qemu_args, &self.console())?;
        let qemu = self.qemu.insert(qemu);
        let timeout = Timeout::new("LightningSTOR to be ready", READY_TIMEOUT);
        while !is_ready(self.admin_port).await {
            ensure!(qemu.ended()?.is_none(), "the VM has exited: {}", qemu.log_tail());
            timeout.tick().await.with_context(|| qemu.log_tail())?;
        }
        Ok(())
    }

    /// Returns the length of the recording since the last boot.
    pub(super) fn recording_len(&self) -> Result<u64> {
        Ok(fs::metadata(self.dir.join(RECORDING))?.len())
    }

    /// Simulates a power cut at a random offset of the recording, no earlier than `since`. Rebuilds the disk
    /// as such a cut could leave it, and runs `e2fsck` as Debian does at boot. Fails if the file system needs
    /// manual repair.
    pub(super) fn cut(&mut self, since: u64, rng: &mut impl Rng) -> Result<Outage> {
        self.qemu.take().context("the power is off")?.kill_9()?;
        let disk = self.dir.join(DISK);
        let mut log = File::open(self.dir.join(RECORDING))?;
        let outage = Outage::choose(&recording::read(&mut log)?, since, rng);
        outage.replay(&mut log, &mut File::options().write(true).open(&disk)?)?;
        let fsck = Command::new("e2fsck").args(["-f", "-p"]).arg(disk).output();
        let fsck = fsck.with_context(|| format!("e2fsck cannot be run{}", install_hint("e2fsck")))?;
        // Exit code 1 means that errors were corrected (e2fsck(8)).
        let is_repaired = fsck.status.code().is_some_and(|code| code <= 1);
        ensure!(is_repaired, "the file system is damaged: {}", String::from_utf8_lossy(&fsck.stdout));
        Ok(outage)
    }

    /// Returns the errors that LightningSTOR has logged across all boots.
    pub(super) fn errors(&self) -> Result<Vec<String>> {
        let console = fs::read_to_string(self.console())?;
        let errors = console.lines().filter(|line| line.contains("\"level\":\"ERROR\""));
        Ok(errors.map(str::to_owned).collect())
    }

    fn console(&self) -> PathBuf {
        self.dir.join("console.log")
    }
}

/// Returns QEMU's arguments for the disk and the network.
fn device_args(dir: &Path, ports: [u16; 3]) -> Vec<String> {
    let dir = dir.display();
    // The files need not survive a host crash, so flushes are not passed on to the host's disk.
    let file = |name: &str| format!("driver=file,node-name={name},filename={dir}/{name},cache.no-flush=on");
    let forwards = ports.map(|port| format!(",hostfwd=tcp:127.0.0.1:{port}-127.0.0.1:{port}")).concat();
    let backends = [
        ["-blockdev", &file(WORKING_DISK)],
        ["-blockdev", &file(RECORDING)],
        ["-netdev", &format!("user,id=net,restrict=on{forwards}")],
    ];
    backends.concat().into_iter().chain(HARDWARE_ARGS.split_whitespace()).map(str::to_owned).collect()
}
