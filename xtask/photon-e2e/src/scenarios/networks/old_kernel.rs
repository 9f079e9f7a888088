//! A machine with the kernel that Debian 12 has, 6.1. It knows no links between programs and interfaces yet (TCX), so filters keep PrismNET's
//! program, and the next process has to replace it there between two packets.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{
    Run, say,
    testbed::{Station, until_known},
};
use crate::{
    cloud::{Backend, Cloud, Layout, binary, is_ready},
    isolated::Isolated,
    process::{Process, where_it_is_from},
    scenarios::test_vm::{self, Contents},
    wait::wait_for,
};

const INIT: &str = include_str!("old_kernel/init.sh");
const BEGIN: &str = include_str!("old_kernel/begin.sh");
const REPLACE: &str = include_str!("old_kernel/replace.sh");
const END: &str = include_str!("old_kernel/end.sh");
/// What the machine's part takes besides.
const MODULES: &str = "kernel/drivers/net/veth.ko* kernel/drivers/net/tun.ko* kernel/drivers/net/vxlan \
    kernel/net/ipv4/udp_tunnel.ko* kernel/net/ipv6/ip6_udp_tunnel.ko* kernel/net/sched/sch_ingress.ko* \
    kernel/net/sched/cls_bpf.ko*";
const KERNEL: &str = "6.1.";
/// Where the computer does what it is told, and its address.
const SHELL: u16 = 7_700;
const ADDRESS: &str = "10.0.2.15";
const REPLACEMENTS: usize = 10;
/// The processor is emulated, and the tests' machine may be busy.
const BOOTED_WITHIN: Duration = Duration::from_secs(120);
/// While the computer starts, QEMU takes connections that lead nowhere.
const TOLD_WITHIN: Duration = Duration::from_secs(3);
const DONE_WITHIN: Duration = Duration::from_secs(300);
/// What a script has said that came to its end.
const DONE: &str = "that was all\n";

/// What keeps a program in place: files are links, and folders stand for filters.
const HOOKS: &str = "for device in $(ls /sys/class/net | grep '^pn[0-9a-f]*$'); do
    /programs/tc filter show dev $device ingress
done
find /sys/fs/bpf/prismnet ! -type d -name 'guest-*'
";

pub(in crate::scenarios) async fn packets_go_on_where_the_kernel_has_no_links_for_programs(
    run: Run,
) -> Result<()> {
    // That takes the machine's own network.
    test_vm::kernel()?;
    Isolated::start(move || go_on(run.folder)).outcome().await
}

async fn go_on(folder: PathBuf) -> Result<()> {
    let home = folder.join("home");
    fs::create_dir(&home)?;
    let layout =
        Layout { backend: Backend::Embedded, dns: false, nets: 1, net_machines: true, ..Layout::default() };
    let cloud = Cloud::prepare(&home, layout)?;
    let config = cloud.net_config(0);
    let text = fs::read_to_string(&config)?;
    fs::write(&config, text.replace("[node]\n", &format!("[node]\naddress = \"{ADDRESS}\"\n")))?;
    let [port, _, admin_port] = cloud.net_ports(0);
    let qemu = switch_on(&folder, &home, [port, admin_port])?;
    let went_on = replace(&cloud, &format!("config={}\n{REPLACE}", config.display())).await;
    went_on.with_context(|| format!("the computer's last words are:\n{}", qemu.last_words()))
}

/// Has two guests talk there while processes are replaced.
async fn replace(cloud: &Cloud, script: &str) -> Result<()> {
    let starts = async || timeout(TOLD_WITHIN, tell("uname -r")).await.ok()?.ok();
    let kernel = wait_for("the computer to start", BOOTED_WITHIN, starts).await?;
    let kernel = kernel.trim();
    ensure!(kernel.starts_with(KERNEL), "this is about Linux {KERNEL}x, and Debian has {kernel} here");
    tell(script).await?;
    let [.., admin_port] = cloud.net_ports(0);
    let ready = async || is_ready(admin_port).await.then_some(());
    wait_for("PrismNET to be ready", BOOTED_WITHIN, ready).await?;
    until_known(cloud, 1).await?;
    plug_in(cloud).await?;
    tell(BEGIN).await.context("two guests do not reach each other")?;
    for _ in 0..REPLACEMENTS {
        tell(script).await.context("a process was not replaced")?;
    }
    let passed = tell(END).await.context("something was lost when processes were replaced")?;
    let hooks = tell(HOOKS).await?;
    let filters = hooks.matches("direct-action").count();
    ensure!(filters == 2 && !hooks.contains("/guest-"), "two filters were expected, and no link: {hooks}");
    say(&format!(
        "{REPLACEMENTS} processes were replaced on Linux {kernel}, and nothing was lost: {}",
        passed.trim()
    ));
    Ok(())
}

/// Starts a computer that has PrismNET with its configuration, and is reached at some of its ports as if they were here.
fn switch_on(folder: &Path, home: &Path, ports: [u16; 2]) -> Result<Process> {
    let programs = [binary("prismnet")?, found("ip")?, found("tc")?];
    let [prismnet, ip, tc] = programs.each_ref().map(PathBuf::as_path);
    let contents =
        Contents { init: INIT, arguments: "", modules: MODULES, things: &[prismnet, ip, tc, home] };
    let words = test_vm::build(folder, &contents)?;
    let forwarded = ports.map(|port| format!(",hostfwd=tcp:127.0.0.1:{port}-127.0.0.1:{port}")).concat();
    let shell = format!(",hostfwd=tcp:127.0.0.1:{SHELL}-{ADDRESS}:{SHELL}");
    let network = format!("user,id=net,restrict=on{forwarded}{shell}");
    let parts =
        ["-m", "1024", "-smp", "2", "-netdev", &network, "-device", "virtio-net-pci,netdev=net,romfile="];
    let words: Vec<_> = words.iter().map(String::as_str).chain(parts).collect();
    Process::start("qemu-system-x86_64", &words, &folder.join("console.log"))
}

/// Where a program is that is not ours.
fn found(program: &str) -> Result<PathBuf> {
    let folders = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(Path::new);
    let mut places = folders.iter().map(|folder| folder.join(program));
    let place = places.find(|place| place.exists());
    place.with_context(|| format!("{program} is not installed{}", where_it_is_from(program)))
}

/// Makes two namespaces there, and a network that both are in.
async fn plug_in(cloud: &Cloud) -> Result<()> {
    let photon = |words: &str| cloud.photon(&words.split_whitespace().collect::<Vec<_>>());
    photon("net create net-1 --subnet 10.0.1.0/24")?;
    for station in [Station::new(1, 10), Station::new(1, 11)] {
        let port = station.port();
        // Busybox has an ip of its own, which knows no namespaces.
        tell(&format!("/programs/ip netns add {port}")).await?;
        photon(&format!("net port create net-1 --no-wait --name {port} --address {}", station.ipv4()))?;
        photon(&format!("net plug {port} --namespace {port} --machine node-1"))?;
    }
    Ok(())
}

/// Has the computer run a script; returns what it says.
///
/// # Errors
/// When a command fails there.
async fn tell(script: &str) -> Result<String> {
    let converse = async {
        let mut stream = TcpStream::connect(("127.0.0.1", SHELL)).await?;
        stream.write_all(format!("exec 2>&1\nset -e\n{script}\necho {DONE}").as_bytes()).await?;
        stream.shutdown().await?;
        let mut said = String::new();
        stream.read_to_string(&mut said).await?;
        Ok::<_, io::Error>(said)
    };
    let said = timeout(DONE_WITHIN, converse).await.context("the computer does not answer")??;
    let all = said.strip_suffix(DONE).with_context(|| format!("a script failed, and said: {said}"))?;
    Ok(all.to_owned())
}
