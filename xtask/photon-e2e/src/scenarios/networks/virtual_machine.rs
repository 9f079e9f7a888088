//! Boots a real virtual machine on a TAP port. It must get its address, host name and metadata, and be
//! reachable by other guests.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;

use super::{
    Run, print_note,
    routers::bulk_echo,
    testbed::{NetIdentity, PROJECT, Testbed},
};
use crate::{
    isolated::Isolated,
    process::Process,
    scenarios::test_vm::{self, Contents},
    wait::{Timeout, wait_for},
};

const INIT: &str = include_str!("virtual_machine/init.sh");
const TAP: &str = "tap0";
/// The port of the VM's echo server.
const PORT: u16 = 7_000;
const EXPECTED_CONSOLE_LINES: [&str; 6] = [
    "lease: 10.0.1.10/24, MTU 1450",
    "name: web",
    "metadata: hostname web.shop.example",
    "metadata: local-ipv4 10.0.1.10",
    "metadata: mac 02:00:00:00:01:0a",
    "3 packets transmitted, 3 packets received",
];
/// The largest ping payload that fits the network's MTU.
const PING_BYTES: usize = 1_450 - 28;
/// Generous, because the CPU is emulated and the test host may be busy.
const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const LISTEN_TIMEOUT: Duration = Duration::from_secs(20);
const BULK_TIMEOUT: Duration = Duration::from_secs(120);

pub(in crate::scenarios) async fn guest_boots_with_its_address_name_and_metadata(run: Run) -> Result<()> {
    let dir = run.dir.join("computer");
    fs::create_dir(&dir)?;
    let qemu_args =
        test_vm::build(&dir, &Contents { init: INIT, arguments: "", modules: "", extra_paths: &[] })?;
    Isolated::start(move || boot(run.dir, qemu_args)).outcome().await
}

async fn boot(dir: PathBuf, qemu_args: Vec<String>) -> Result<()> {
    let mut testbed = Testbed::start(&dir).await?;
    testbed.create_network(PROJECT, 1, "--dns-domain shop.example")?;
    let db = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 11), "--dns-name db")?;
    let web = NetIdentity::new(1, 10);
    testbed.add_tap(0, web, TAP, "--dns-name web")?;
    let console = dir.join("console.log");
    let mut qemu = start_vm(&testbed, web, qemu_args, &console)?;
    wait_for_boot(&mut qemu, &console).await?;

    db.run(&format!("ping -n -M do -c 3 -i 0.2 -W 5 -s {PING_BYTES} {}", web.ipv4()))?;
    let address = SocketAddr::from((web.ipv4(), PORT));
    let connect = async || db.connect(address).await.ok();
    let mut stream = wait_for("the virtual machine to listen", LISTEN_TIMEOUT, connect).await?;
    let result = timeout(BULK_TIMEOUT, bulk_echo(&mut stream)).await;
    result.context("the bulk transfer timed out")??;
    print_note("a virtual machine got its address, name and metadata, and echoed a bulk transfer");
    Ok(())
}

/// Starts QEMU on the first node, which has the TAP device.
fn start_vm(
    testbed: &Testbed,
    identity: NetIdentity,
    qemu_args: Vec<String>,
    console: &Path,
) -> Result<Process> {
    let [enter, namespace] = testbed.network.wrapper(0)?;
    let devices = [
        "-m".to_owned(),
        "128".to_owned(),
        "-netdev".to_owned(),
        format!("tap,id=net,ifname={TAP},script=no,downscript=no"),
        "-device".to_owned(),
        format!("virtio-net-pci,netdev=net,mac={},romfile=", identity.mac_text()),
    ];
    let qemu_args: Vec<_> =
        [namespace, "qemu-system-x86_64".to_owned()].into_iter().chain(qemu_args).chain(devices).collect();
    Process::start(&enter, &qemu_args, console)
}

/// Waits until the console shows all expected lines.
async fn wait_for_boot(qemu: &mut Process, console: &Path) -> Result<()> {
    let timeout = Timeout::new("a virtual machine to print its configuration", BOOT_TIMEOUT);
    loop {
        let output = fs::read_to_string(console).unwrap_or_default();
        let missing = EXPECTED_CONSOLE_LINES.into_iter().find(|text| !output.contains(text));
        let Some(missing) = missing else { return Ok(()) };
        ensure!(qemu.ended()?.is_none(), "the virtual machine is off: {output}");
        timeout.tick().await.with_context(|| format!("{missing:?} is missing from the console: {output}"))?;
    }
}
