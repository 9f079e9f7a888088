//! A virtual machine in a network. Linux starts there, and is told its address, its name and who it is; then others reach it.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;

use super::{
    Run,
    routers::exchange,
    say,
    testbed::{PROJECT, Station, Testbed},
};
use crate::{
    isolated::Isolated,
    process::Process,
    scenarios::test_vm::{self, Contents},
    wait::{Timeout, wait_for},
};

const INIT: &str = include_str!("virtual_machine/init.sh");
const TAP: &str = "tap0";
/// Where it says back what it is told.
const PORT: u16 = 7_000;
/// What it says on its console.
const TOLD: [&str; 6] = [
    "lease: 10.0.1.10/24, MTU 1450",
    "name: web",
    "metadata: hostname web.shop.example",
    "metadata: local-ipv4 10.0.1.10",
    "metadata: mac 02:00:00:00:01:0a",
    "3 packets transmitted, 3 packets received",
];
/// The largest ping that the network takes, without its headers.
const PING_BYTES: usize = 1_450 - 28;
/// The processor is emulated, and the tests' machine may be busy.
const BOOTED_WITHIN: Duration = Duration::from_secs(120);
const LISTENS_WITHIN: Duration = Duration::from_secs(20);
const BULK_AT_MOST: Duration = Duration::from_secs(120);

pub(in crate::scenarios) async fn guest_boots_with_its_address_name_and_metadata(run: Run) -> Result<()> {
    let folder = run.folder.join("computer");
    fs::create_dir(&folder)?;
    let words = test_vm::build(&folder, &Contents { init: INIT, arguments: "", modules: "", things: &[] })?;
    Isolated::start(move || boot(run.folder, words)).outcome().await
}

async fn boot(folder: PathBuf, words: Vec<String>) -> Result<()> {
    let mut site = Testbed::start(&folder).await?;
    site.create_network(PROJECT, 1, "--dns-domain shop.example")?;
    let db = site.guest(PROJECT, 1, Station::new(1, 11), "--dns-name db")?;
    let web = Station::new(1, 10);
    site.tap(0, web, TAP, "--dns-name web")?;
    let console = folder.join("console.log");
    let mut qemu = switch_on(&site, web, words, &console)?;
    is_told(&mut qemu, &console).await?;

    db.run(&format!("ping -n -M do -c 3 -i 0.2 -W 5 -s {PING_BYTES} {}", web.ipv4()))?;
    let place = SocketAddr::from((web.ipv4(), PORT));
    let listens = async || db.connect(place).await.ok();
    let mut stream = wait_for("the virtual machine to listen", LISTENS_WITHIN, listens).await?;
    let passed = timeout(BULK_AT_MOST, exchange(&mut stream)).await;
    passed.context("much at once does not get through")??;
    say("a virtual machine knew its address, its name and its metadata, and much passed in both directions");
    Ok(())
}

/// Starts QEMU at the first machine, where the device is.
fn switch_on(site: &Testbed, station: Station, words: Vec<String>, console: &Path) -> Result<Process> {
    let [enter, namespace] = site.network.wrapper(0)?;
    let devices = [
        "-m".to_owned(),
        "128".to_owned(),
        "-netdev".to_owned(),
        format!("tap,id=net,ifname={TAP},script=no,downscript=no"),
        "-device".to_owned(),
        format!("virtio-net-pci,netdev=net,mac={},romfile=", station.mac_text()),
    ];
    let words: Vec<_> =
        [namespace, "qemu-system-x86_64".to_owned()].into_iter().chain(words).chain(devices).collect();
    Process::start(&enter, &words, console)
}

/// Waits until it has said all that it should know.
async fn is_told(qemu: &mut Process, console: &Path) -> Result<()> {
    let patience = Timeout::new("a virtual machine to be told who it is", BOOTED_WITHIN);
    loop {
        let said = fs::read_to_string(console).unwrap_or_default();
        let missing = TOLD.into_iter().find(|text| !said.contains(text));
        let Some(missing) = missing else { return Ok(()) };
        ensure!(qemu.ended()?.is_none(), "the virtual machine is off: {said}");
        patience
            .look_again()
            .await
            .with_context(|| format!("it was to say {missing:?}, and has said: {said}"))?;
    }
}
