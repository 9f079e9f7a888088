//! Runs PrismNET in a VM with Debian 12's Linux 6.1. That kernel has no TCX links, so the eBPF program is
//! attached with tc filters, and a new process must replace it there atomically.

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
    Run, print_note,
    testbed::{NetIdentity, wait_for_net_nodes},
};
use crate::{
    cloud::{Backend, Cloud, Layout, binary, is_ready},
    isolated::Isolated,
    process::Process,
    scenarios::test_vm::{self, Contents, find_system_program},
    wait::wait_for,
};

const INIT: &str = include_str!("old_kernel/init.sh");
const BEGIN: &str = include_str!("old_kernel/begin.sh");
const REPLACE: &str = include_str!("old_kernel/replace.sh");
const END: &str = include_str!("old_kernel/end.sh");
/// The additional kernel modules that the data plane needs.
const MODULES: &str = "kernel/drivers/net/veth.ko* kernel/drivers/net/tun.ko* kernel/drivers/net/vxlan \
    kernel/net/ipv4/udp_tunnel.ko* kernel/net/ipv6/ip6_udp_tunnel.ko* kernel/net/sched/sch_ingress.ko* \
    kernel/net/sched/cls_bpf.ko*";
const KERNEL: &str = "6.1.";
/// The port of the VM's remote shell.
const SHELL_PORT: u16 = 7_700;
const VM_ADDRESS: &str = "10.0.2.15";
const REPLACEMENTS: usize = 10;
/// Generous, because the CPU is emulated and the test host may be busy.
const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
/// While the VM boots, QEMU accepts forwarded connections that then hang.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);
/// The line that ends the output of a successful script.
const SUCCESS_MARKER: &str = "that was all\n";

/// Lists how the programs are attached. In the BPF file system, files are pinned links and directories
/// represent tc filters.
const HOOKS: &str = "for device in $(ls /sys/class/net | grep '^pn[0-9a-f]*$'); do
    /programs/tc filter show dev $device ingress
done
find /sys/fs/bpf/prismnet ! -type d -name 'guest-*'
";

pub(in crate::scenarios) async fn takeover_loses_no_packets_without_tcx(run: Run) -> Result<()> {
    // Download the kernel first, because that needs the host's network.
    test_vm::kernel()?;
    Isolated::start(move || run_isolated(run.dir)).outcome().await
}

async fn run_isolated(dir: PathBuf) -> Result<()> {
    let home = dir.join("home");
    fs::create_dir(&home)?;
    let layout = Layout {
        backend: Backend::Embedded,
        dns: false,
        nets: 1,
        has_node_agents: true,
        ..Layout::default()
    };
    let cloud = Cloud::prepare(&home, layout)?;
    let config = cloud.net_config(0);
    let text = fs::read_to_string(&config)?;
    fs::write(&config, text.replace("[node]\n", &format!("[node]\naddress = \"{VM_ADDRESS}\"\n")))?;
    let [port, _, admin_port] = cloud.net_ports(0);
    let qemu = start_vm(&dir, &home, [port, admin_port])?;
    let result = check_takeovers(&cloud, &format!("config={}\n{REPLACE}", config.display())).await;
    result.with_context(|| format!("end of the VM's console log:\n{}", qemu.log_tail()))
}

/// Replaces the PrismNET process repeatedly while two guests exchange traffic.
async fn check_takeovers(cloud: &Cloud, script: &str) -> Result<()> {
    let probe = async || timeout(PROBE_TIMEOUT, run_in_vm("uname -r")).await.ok()?.ok();
    let kernel = wait_for("the VM to start", BOOT_TIMEOUT, probe).await?;
    let kernel = kernel.trim();
    ensure!(kernel.starts_with(KERNEL), "expected Linux {KERNEL}x, found {kernel}");
    run_in_vm(script).await?;
    let [.., admin_port] = cloud.net_ports(0);
    let ready = async || is_ready(admin_port).await.then_some(());
    wait_for("PrismNET to be ready", BOOT_TIMEOUT, ready).await?;
    wait_for_net_nodes(cloud, 1).await?;
    plug_in(cloud).await?;
    run_in_vm(BEGIN).await.context("two guests do not reach each other")?;
    for _ in 0..REPLACEMENTS {
        run_in_vm(script).await.context("a process was not replaced")?;
    }
    let summary = run_in_vm(END).await.context("packets were lost when processes were replaced")?;
    let hooks = run_in_vm(HOOKS).await?;
    let filters = hooks.matches("direct-action").count();
    ensure!(filters == 2 && !hooks.contains("/guest-"), "two filters were expected, and no link: {hooks}");
    print_note(&format!(
        "{REPLACEMENTS} processes were replaced on Linux {kernel}, and nothing was lost: {}",
        summary.trim()
    ));
    Ok(())
}

/// Starts a VM with PrismNET and its configuration, and forwards `ports` from the host.
fn start_vm(dir: &Path, home: &Path, ports: [u16; 2]) -> Result<Process> {
    let programs = [binary("prismnet")?, find_system_program("ip")?, find_system_program("tc")?];
    let [prismnet, ip, tc] = programs.each_ref().map(PathBuf::as_path);
    let contents =
        Contents { init: INIT, arguments: "", modules: MODULES, extra_paths: &[prismnet, ip, tc, home] };
    let args = test_vm::build(dir, &contents)?;
    let forwards = ports.map(|port| format!(",hostfwd=tcp:127.0.0.1:{port}-127.0.0.1:{port}")).concat();
    let shell = format!(",hostfwd=tcp:127.0.0.1:{SHELL_PORT}-{VM_ADDRESS}:{SHELL_PORT}");
    let network = format!("user,id=net,restrict=on{forwards}{shell}");
    let hardware =
        ["-m", "1024", "-smp", "2", "-netdev", &network, "-device", "virtio-net-pci,netdev=net,romfile="];
    let args: Vec<_> = args.iter().map(String::as_str).chain(hardware).collect();
    Process::start("qemu-system-x86_64", &args, &dir.join("console.log"))
}

/// Creates two namespaces in the VM and plugs them into one network.
async fn plug_in(cloud: &Cloud) -> Result<()> {
    let photon = |args: &str| cloud.photon(&args.split_whitespace().collect::<Vec<_>>());
    photon("net create net-1 --subnet 10.0.1.0/24")?;
    for identity in [NetIdentity::new(1, 10), NetIdentity::new(1, 11)] {
        let port = identity.port_name();
        // Busybox's `ip` does not support namespaces.
        run_in_vm(&format!("/programs/ip netns add {port}")).await?;
        photon(&format!("net port create net-1 --no-wait --name {port} --address {}", identity.ipv4()))?;
        photon(&format!("net plug {port} --namespace {port} --machine node-1"))?;
    }
    Ok(())
}

/// Runs a script in the VM and returns its output. Fails if any command does.
async fn run_in_vm(script: &str) -> Result<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(("127.0.0.1", SHELL_PORT)).await?;
        stream.write_all(format!("exec 2>&1\nset -e\n{script}\necho {SUCCESS_MARKER}").as_bytes()).await?;
        stream.shutdown().await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok::<_, io::Error>(response)
    };
    let response = timeout(SCRIPT_TIMEOUT, exchange).await.context("the VM does not respond")??;
    let output = response
        .strip_suffix(SUCCESS_MARKER)
        .with_context(|| format!("a script failed with the output: {response}"))?;
    Ok(output.to_owned())
}
