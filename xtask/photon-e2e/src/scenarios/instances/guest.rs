//! A minimal guest: Debian's kernel with busybox. It reports its identity, prints a counter on its console,
//! and runs scripts posted over HTTP.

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
        networks::testbed::Guest as ClientGuest,
        suites::{cached_dir, run_in_dir},
        test_vm::{self, Contents},
    },
    wait::wait_for,
};

const INIT: &str = include_str!("guest/init.sh");
const DISK: &str = include_str!("guest/disk.sh");
/// Unpacks the guest agent. Installing the package would start the agent on this host.
const FETCH_AGENT: &str = "apt-get -qq download qemu-guest-agent && dpkg-deb -x qemu-guest-agent_*.deb .";
/// Kernel modules for disks, the guest's and cloud-init's file systems, the power button and the agent's
/// serial port.
const MODULES: &str = "kernel/drivers/block/virtio_blk.ko* kernel/drivers/char kernel/drivers/misc/pvpanic kernel/drivers/acpi/button.ko* \
    kernel/drivers/input/evdev.ko* kernel/fs/fat kernel/fs/nls/nls_cp437.ko* kernel/fs/nls/nls_ascii.ko*";
/// The guest's kernel command line.
pub(crate) const ARGUMENTS: &str = test_vm::KERNEL_ARGUMENTS;
pub(crate) const MEMORY_MIB: u32 = 128;
/// The prefix of the last boot message, which gives the guest's name and boot id.
pub(crate) const READY: &str = "ready: ";
/// Generous, because the CPU is emulated and the test host may be busy.
pub(super) const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The line that the guest appends to the output of a successful script.
const SUCCESS_MARKER: &str = "that was all\n";

/// The files that guest images are built from.
#[derive(Debug)]
pub(crate) struct GuestFiles {
    pub(crate) kernel: PathBuf,
    pub(crate) initramfs: PathBuf,
    dir: PathBuf,
}

impl GuestFiles {
    /// Builds the files in `dir`. The first run downloads packages, so it needs the host's network.
    pub(crate) fn build(dir: PathBuf) -> Result<Self> {
        Self::with_programs(dir, &[])
    }

    /// Builds the files, and copies `programs` from the host into the guest.
    pub(crate) fn with_programs(dir: PathBuf, programs: &[&Path]) -> Result<Self> {
        fs::create_dir(&dir)?;
        let agent = cached_dir("qemu-guest-agent", |dir| {
            run_in_dir(dir, Command::new("sh").arg("-c").arg(FETCH_AGENT)).map(drop)
        })?;
        let agent = agent.join("usr/sbin/qemu-ga");
        let contents = Contents {
            init: INIT,
            arguments: "",
            modules: MODULES,
            extra_paths: &[programs, &[&agent]].concat(),
        };
        let kernel = test_vm::build_initramfs(&dir, &contents)?;
        Ok(Self { kernel, initramfs: dir.join("initramfs"), dir })
    }

    /// Builds a bootable QCOW2 disk.
    pub(crate) fn build_disk(&self) -> Result<PathBuf> {
        fs::write(self.dir.join("disk.sh"), DISK)?;
        let mut command = Command::new("sh");
        command.arg("disk.sh").arg(&self.kernel).arg(ARGUMENTS);
        run_in_dir(&self.dir, &mut command)?;
        Ok(self.dir.join("disk.qcow2"))
    }
}

/// Returns an instance's first IPv4 address.
pub(super) fn address(instance: &Instance) -> Result<Ipv4Addr> {
    let mut addresses = instance.interfaces.iter().flat_map(|interface| &interface.addresses);
    let ipv4 = addresses.find_map(|address| address.parse().ok());
    ipv4.with_context(|| format!("{} has no address", instance.name))
}

/// Waits until a guest responds, checks its host name, and returns its boot id.
pub(super) async fn fetch_boot_id(client: &ClientGuest, guest: Ipv4Addr, name: &str) -> Result<String> {
    let poll = async || post_cgi(client, guest, "who", "").await.ok();
    let identity = wait_for(&format!("{name} to respond at {guest}"), BOOT_TIMEOUT, poll).await?;
    let (hostname, boot_id) =
        identity.trim().split_once(' ').with_context(|| format!("{name} returned {identity:?}"))?;
    ensure!(hostname == name, "{name} has the host name {hostname}");
    Ok(boot_id.to_owned())
}

/// Runs a script in a guest and returns its output. Fails if any command does.
pub(super) async fn run(client: &ClientGuest, guest: Ipv4Addr, script: &str) -> Result<String> {
    let response = post_cgi(client, guest, "run", script).await?;
    let output = response
        .strip_suffix(SUCCESS_MARKER)
        .with_context(|| format!("{script:?} failed with the output: {response}"))?;
    Ok(output.to_owned())
}

async fn post_cgi(client: &ClientGuest, guest: Ipv4Addr, page: &str, script: &str) -> Result<String> {
    let exchange = async {
        let socket = client.bind_tcp(client.socket_addr(false, 0))?;
        let mut stream = socket.connect(SocketAddr::from((guest, 80))).await?;
        let request =
            format!("POST /cgi-bin/{page} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{script}", script.len());
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        anyhow::Ok(response)
    };
    let response = timeout(RESPONSE_TIMEOUT, exchange).await.context("the guest does not respond")??;
    let (head, body) = response.split_once("\r\n\r\n").context("the guest's response is incomplete")?;
    ensure!(head.contains(" 200 "), "the guest returned: {head}");
    Ok(body.to_owned())
}

/// Waits until the guest has a hot-plugged disk of the given size, and returns its device path. If
/// `is_present` is false, waits for the disk to disappear instead.
pub(super) async fn wait_for_disk(
    client: &ClientGuest,
    guest: Ipv4Addr,
    bytes: u64,
    is_present: bool,
) -> Result<String> {
    // sysfs counts 512-byte sectors, whatever the disk's sector size.
    let list = format!("grep -lx {} /sys/class/block/*/size || true", bytes / 512);
    let poll = async || {
        let matches = run(client, guest, &list).await.ok()?;
        let disk = matches.lines().next().and_then(|line| line.split('/').nth(4)).unwrap_or_default();
        (disk.is_empty() != is_present).then(|| format!("/dev/{disk}"))
    };
    let description =
        if is_present { "a disk to appear in the guest" } else { "a disk to disappear from the guest" };
    wait_for(description, RESPONSE_TIMEOUT, poll).await
}
