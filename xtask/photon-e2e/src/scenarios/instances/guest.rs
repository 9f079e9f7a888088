//! A small guest: Debian's kernel with busybox, which tells who it is, counts on its console, and does by HTTP whatever it is asked to.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::Instance;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use crate::{
    scenarios::{
        networks::testbed::Guest as Visitor,
        suites::{done, kept},
        test_vm::{self, Contents},
    },
    wait::wait_for,
};

const INIT: &str = include_str!("guest/init.sh");
const DISK: &str = include_str!("guest/disk.sh");
/// Unpacks the agent. It is not installed: it would run on this machine.
const AGENT: &str = "apt-get -qq download qemu-guest-agent && dpkg-deb -x qemu-guest-agent_*.deb .";
/// Disks, file systems of cloud-init's and of its own, the power button, and what the agent listens at.
const MODULES: &str = "kernel/drivers/block/virtio_blk.ko* kernel/drivers/char kernel/drivers/misc/pvpanic kernel/drivers/acpi/button.ko* \
    kernel/drivers/input/evdev.ko* kernel/fs/fat kernel/fs/nls/nls_cp437.ko* kernel/fs/nls/nls_ascii.ko*";
/// What it has to be told.
pub(crate) const ARGUMENTS: &str = test_vm::KERNEL_ARGUMENTS;
pub(crate) const MEMORY_MIB: u32 = 128;
/// What it says last of all before it counts: its name and which boot this is.
pub(crate) const READY: &str = "ready: ";
/// The processor is emulated, and the tests' machine may be busy.
pub(super) const BOOTED_WITHIN: Duration = Duration::from_secs(120);
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
/// What a script has said that came to its end.
const DONE: &str = "that was all\n";

/// What images of the guest are made of.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) kernel: PathBuf,
    pub(crate) initramfs: PathBuf,
    folder: PathBuf,
}

impl Files {
    /// Puts them together in a folder. The first time, parts are fetched, which takes the machine's own network.
    ///
    /// # Errors
    /// When something is not installed, or apt does not have it.
    pub(crate) fn make(folder: PathBuf) -> Result<Self> {
        Self::with(folder, &[])
    }

    /// The same with more programs of this machine.
    pub(crate) fn with(folder: PathBuf, programs: &[&Path]) -> Result<Self> {
        fs::create_dir(&folder)?;
        let agent = kept("qemu-guest-agent", |folder| {
            done(folder, Command::new("sh").arg("-c").arg(AGENT)).map(drop)
        })?;
        let agent = agent.join("usr/sbin/qemu-ga");
        let contents =
            Contents { init: INIT, arguments: "", modules: MODULES, things: &[programs, &[&agent]].concat() };
        let kernel = test_vm::fill(&folder, &contents)?;
        Ok(Self { kernel, initramfs: folder.join("initramfs"), folder })
    }

    /// Makes a disk that the guest starts from, as QCOW2.
    ///
    /// # Errors
    /// When something is not installed.
    pub(crate) fn disk(&self) -> Result<PathBuf> {
        fs::write(self.folder.join("disk.sh"), DISK)?;
        let mut make = Command::new("sh");
        make.arg("disk.sh").arg(&self.kernel).arg(ARGUMENTS);
        done(&self.folder, &mut make)?;
        Ok(self.folder.join("disk.qcow2"))
    }
}

/// The address that an instance has in the first of its networks.
///
/// # Errors
/// When it has none.
pub(super) fn address(instance: &Instance) -> Result<Ipv4Addr> {
    let mut addresses = instance.interfaces.iter().flat_map(|interface| &interface.addresses);
    let found = addresses.find_map(|address| address.parse().ok());
    found.with_context(|| format!("{} has no address", instance.name))
}

/// Which boot of a guest this is, once it answers: no two have the same id.
///
/// # Errors
/// When it does not in time, or has another name.
pub(super) async fn boot(visitor: &Visitor, guest: Ipv4Addr, name: &str) -> Result<String> {
    let answers = async || ask(visitor, guest, "who", "").await.ok();
    let who = wait_for(&format!("{name} to answer at {guest}"), BOOTED_WITHIN, answers).await?;
    let (called, boot) = who.trim().split_once(' ').with_context(|| format!("{name} answers {who:?}"))?;
    ensure!(called == name, "{name} is called {called}");
    Ok(boot.to_owned())
}

/// Has a guest run a script; returns what it says.
///
/// # Errors
/// When a command fails there.
pub(super) async fn run(visitor: &Visitor, guest: Ipv4Addr, script: &str) -> Result<String> {
    let said = ask(visitor, guest, "run", script).await?;
    let all = said.strip_suffix(DONE).with_context(|| format!("{script:?} has failed, and said: {said}"))?;
    Ok(all.to_owned())
}

async fn ask(visitor: &Visitor, guest: Ipv4Addr, page: &str, script: &str) -> Result<String> {
    let converse = async {
        let socket = visitor.socket(visitor.at(false, 0))?;
        let mut stream = socket.connect(SocketAddr::from((guest, 80))).await?;
        let request =
            format!("POST /cgi-bin/{page} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{script}", script.len());
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        anyhow::Ok(answer)
    };
    let answer = timeout(ANSWERS_WITHIN, converse).await.context("a guest does not answer")??;
    let (head, body) = answer.split_once("\r\n\r\n").context("a guest answers nothing")?;
    ensure!(head.contains(" 200 "), "a guest answers: {head}");
    Ok(body.to_owned())
}

/// Where a guest has a disk that was added while it ran, by its size in bytes: waits until it is there, or with `is_there` false until it is gone.
///
/// # Errors
/// When that is not so in time.
pub(super) async fn disk_of(
    visitor: &Visitor,
    guest: Ipv4Addr,
    bytes: u64,
    is_there: bool,
) -> Result<String> {
    // Sectors have 512 bytes there, whatever the disk's have.
    let list = format!("grep -lx {} /sys/class/block/*/size || true", bytes / 512);
    let found = async || {
        let listed = run(visitor, guest, &list).await.ok()?;
        let disk = listed.lines().next().and_then(|line| line.split('/').nth(4)).unwrap_or_default();
        (disk.is_empty() != is_there).then(|| format!("/dev/{disk}"))
    };
    let what = if is_there { "a guest to have a disk more" } else { "a guest to have a disk less" };
    wait_for(what, ANSWERS_WITHIN, found).await
}
