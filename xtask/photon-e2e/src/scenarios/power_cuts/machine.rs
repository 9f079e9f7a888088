//! A small computer whose power can be cut: LightningSTOR alone on Debian's kernel, in QEMU, with a disk whose writes are recorded.
//!
//! QEMU has a single thread for files, so that the recording is written from its beginning to its end, and has no holes when QEMU is killed.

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
    process::{Process, where_it_is_from},
    scenarios::{
        suites::done,
        test_vm::{self, Contents},
    },
    wait::Timeout,
};

const INIT: &str = include_str!("init.sh");
/// It is a sparse file. LightningSTOR wants 1 GiB to stay free.
const DISK_BYTES: u64 = 4 << 30;
/// The disk as it was when the power came.
const DISK: &str = "disk";
/// The same disk since then.
const RUNNING: &str = "running";
const RECORDING: &str = "recording";
/// What it is made of.
const PARTS: &str = "-m 512 -object main-loop,id=main-loop,thread-pool-max=1 \
    -blockdev driver=blklogwrites,node-name=recorded,file=running,log=recording \
    -device virtio-blk-pci,drive=recorded,discard=off,write-zeroes=off -device virtio-net-pci,netdev=net,romfile=";
const MODULES: &str = "kernel/drivers/block/virtio_blk.ko*";
const READY_AT_MOST: Duration = Duration::from_secs(180);

/// The computer. Its power goes with the value.
#[derive(Debug)]
pub(super) struct Machine {
    folder: PathBuf,
    /// QEMU's arguments.
    words: Vec<String>,
    admin_port: u16,
    running: Option<Process>,
}

impl Machine {
    /// Puts it together in `folder`. Its disk has everything that is in `home`, at the same place, and `ports` of its loopback
    /// interface are also those of this machine; the service says at the second one whether it is ready.
    ///
    /// # Errors
    /// When something is not installed.
    pub(super) fn build(folder: &Path, home: &Path, ports: [u16; 3]) -> Result<Self> {
        let (program, at) = (binary("lightningstor")?, home.display());
        let arguments = format!("{at} /programs/lightningstor serve --config {at}/config/lightningstor.toml");
        let contents =
            Contents { init: INIT, arguments: &arguments, modules: MODULES, things: &[program.as_path()] };
        let mut words = test_vm::build(folder, &contents)?;
        words.extend(parts(folder, ports));
        File::create(folder.join(DISK))?.set_len(DISK_BYTES)?;
        let options = ["-q", "-J", "size=8", "-E", "lazy_itable_init=0", "-d"];
        done(folder, Command::new("mkfs.ext4").args(options).arg(home).arg(DISK))?;
        Ok(Self { folder: folder.to_owned(), words, admin_port: ports[1], running: None })
    }

    /// Switches the power on, and waits for the service.
    ///
    /// # Errors
    /// When it is not ready in time; with its last words.
    pub(super) async fn start(&mut self) -> Result<()> {
        done(&self.folder, Command::new("cp").args(["--sparse=always", DISK, RUNNING]))?;
        File::create(self.folder.join(RECORDING))?;
        let qemu = Process::start("qemu-system-x86_64", &self.words, &self.console())?;
        let qemu = self.running.insert(qemu);
        let patience = Timeout::new("LightningSTOR to be ready", READY_AT_MOST);
        while !is_ready(self.admin_port).await {
            ensure!(qemu.ended()?.is_none(), "the computer is off: {}", qemu.last_words());
            patience.look_again().await.with_context(|| qemu.last_words())?;
        }
        Ok(())
    }

    /// How many bytes were recorded since the power came.
    ///
    /// # Errors
    /// When it never came.
    pub(super) fn recorded(&self) -> Result<u64> {
        Ok(fs::metadata(self.folder.join(RECORDING))?.len())
    }

    /// Cuts the power, at some moment when at least `since` bytes were recorded. The disk is then what it may be after that, and its
    /// file system mended as Debian does it when it starts.
    ///
    /// # Errors
    /// When the power is off, or there is something in the file system that only people can mend.
    pub(super) fn cut(&mut self, since: u64, random: &mut impl Rng) -> Result<Outage> {
        self.running.take().context("the power is off")?.kill_9()?;
        let disk = self.folder.join(DISK);
        let mut recorded = File::open(self.folder.join(RECORDING))?;
        let outage = Outage::choose(&recording::read(&mut recorded)?, since, random);
        outage.repeat(&mut recorded, &mut File::options().write(true).open(&disk)?)?;
        let checked = Command::new("e2fsck").args(["-f", "-p"]).arg(disk).output();
        let checked =
            checked.with_context(|| format!("e2fsck cannot be run{}", where_it_is_from("e2fsck")))?;
        // 1 says that it has corrected something (e2fsck(8)).
        let is_mended = checked.status.code().is_some_and(|code| code <= 1);
        ensure!(is_mended, "the file system is damaged: {}", String::from_utf8_lossy(&checked.stdout));
        Ok(outage)
    }

    /// What the service has said was wrong, since the computer was built.
    ///
    /// # Errors
    /// When it has never run.
    pub(super) fn errors(&self) -> Result<Vec<String>> {
        let console = fs::read_to_string(self.console())?;
        let errors = console.lines().filter(|line| line.contains("\"level\":\"ERROR\""));
        Ok(errors.map(str::to_owned).collect())
    }

    fn console(&self) -> PathBuf {
        self.folder.join("console.log")
    }
}

/// QEMU's arguments for them.
fn parts(folder: &Path, ports: [u16; 3]) -> Vec<String> {
    let folder = folder.display();
    // Nothing has to outlive this machine, so no flush waits for its disk.
    let file =
        |name: &str| format!("driver=file,node-name={name},filename={folder}/{name},cache.no-flush=on");
    let forwarded = ports.map(|port| format!(",hostfwd=tcp:127.0.0.1:{port}-127.0.0.1:{port}")).concat();
    let own = [
        ["-blockdev", &file(RUNNING)],
        ["-blockdev", &file(RECORDING)],
        ["-netdev", &format!("user,id=net,restrict=on{forwarded}")],
    ];
    own.concat().into_iter().chain(PARTS.split_whitespace()).map(str::to_owned).collect()
}
