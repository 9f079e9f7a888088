//! In-kernel load balancing while the FiberLB process is running, suspended, killed, restarted and shut down.
//!
//! The node is a network namespace, as in `addresses`, with clients and members at the other end of its link.
//! A response while the process is suspended proves that the kernel forwards the packets.

use std::{
    fs,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::time::timeout;

use super::{Member, NAME, Run, clients::request_member_name, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout, binary},
    faults::network::{End, Network, address},
    isolated::Isolated,
    ports,
    process::{Process, output},
    s3::Connection,
    wait::wait_for,
};

const RANGE: &str = "10.213.0.200-10.213.0.202";
const ADDRESS: &str = "10.213.0.200";
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// A response takes about a millisecond, or never arrives if it depends on a suspended process.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PIN_DIR: &str = "/sys/fs/bpf/fiberlb";
const NEW_CLIENTS: usize = 200;
/// The message that a process logs once its eBPF program is attached.
const ATTACHED_MESSAGE: &str = "packets are balanced in the kernel";

pub(in crate::scenarios) async fn kernel_balances_packets_without_the_process(run: Run) -> Result<()> {
    Isolated::start(move || run_scenario(run.dir)).outcome().await
}

async fn run_scenario(dir: PathBuf) -> Result<()> {
    // Pinned eBPF objects disappear with this private mount.
    output(Command::new("mount").args(["-t", "bpf", "bpf", "/sys/fs/bpf"]))?;
    let network = Network::new(1)?;
    let mut cloud = Cloud::start(&dir, Layout { dns: false, balancers: 1, ..Layout::default() }).await?;
    let mut members = Vec::new();
    for (name, port) in ["one", "two"].into_iter().zip(ports::free(2)?) {
        members.push(Member::start(&dir, name, format!("{}:{port}", address(End::Clients))).await?);
    }
    let pool = ["lb", "address-pool", "create", "office", "--range", RANGE, "--interface", "eth0"];
    cloud.photon(&pool)?;
    let member_list = format!("{},{}", members[0].address, members[1].address);
    let member_flags = ["--member", &member_list, "--check", "none"];
    let create = ["lb", "create", NAME, "--address-pool", "office", "--listen", "80/tcp"];
    cloud.photon(&[&create[..], &member_flags].concat())?;
    cloud.photon(&["lb", "listener", "update", &format!("{NAME}-80"), "--kernel-path", "nat"])?;
    // The node restarts from its checkpoint, without the database.
    cloud.stop_node(1)?;

    let [nsenter, namespace] = network.wrapper(0)?;
    let fiberlb = binary("fiberlb")?.display().to_string();
    let config = cloud.balancer_config(0);
    let config = config.display().to_string();
    let args = [namespace.as_str(), &fiberlb, "serve", "--config", &config];
    let log = dir.join("machine.log");
    let mut process = Process::start(&nsenter, &args, &log)?;
    let attach_count = || fs::read_to_string(&log).unwrap_or_default().matches(ATTACHED_MESSAGE).count();
    // A process that is repeatedly suspended never acquires the address, so wait for that first.
    let is_attached = async || (attach_count() > 0).then_some(());
    wait_for("the eBPF program to be attached", START_TIMEOUT, is_attached).await?;
    wait_for("the address to be served", START_TIMEOUT, async || probe(PROBE_TIMEOUT).await.ok()).await?;
    let in_kernel = async || connect_while_suspended(&process).await;
    let mut client = wait_for("the kernel to answer for the process", START_TIMEOUT, in_kernel).await?;

    process.kill_9()?;
    request_member_name(&mut client).await.context("a connection broke when the process was killed")?;
    let started = Instant::now();
    let mut names = Vec::new();
    for _ in 0..NEW_CLIENTS {
        names.push(
            probe(budget::deadline(PROBE_TIMEOUT))
                .await
                .context("a new client gets no answer without the process")?,
        );
    }
    let elapsed = started.elapsed();
    for name in ["one", "two"] {
        ensure!(names.iter().any(|other| other == name), "{name} gets no clients");
    }

    process = Process::start(&nsenter, &args, &log)?;
    let is_replaced = async || (attach_count() > 1).then_some(());
    wait_for("the next process to replace the program", START_TIMEOUT, is_replaced).await?;
    request_member_name(&mut client).await.context("a connection broke when the next process started")?;
    let status = process.terminate()?;
    ensure!(status.success(), "the node exited with {status}: {}", process.log_tail());
    request_member_name(&mut client).await.context("a connection broke when the process shut down")?;
    ensure!(probe(PROBE_TIMEOUT).await.is_err(), "new connections are accepted after shutdown");

    drop(client);
    process = Process::start(&nsenter, &args, &log)?;
    wait_for("the third process to attach", START_TIMEOUT, async || (attach_count() > 2).then_some(()))
        .await?;
    process.terminate()?;
    ensure!(!fs::exists(PIN_DIR)?, "a stop without connections left the program loaded");
    print_note(&format!(
        "{NEW_CLIENTS} clients were answered in {} ms without the process",
        elapsed.as_millis()
    ));
    Ok(())
}

/// Sends a request on a new connection and returns the member's name.
async fn probe(limit: Duration) -> Result<String> {
    let request = async {
        let mut connection = Connection::open(&format!("{ADDRESS}:80")).await?;
        Ok(request_member_name(&mut connection).await?.0)
    };
    timeout(limit, request).await?
}

/// Suspends the process and returns a connection that gets a response meanwhile.
async fn connect_while_suspended(process: &Process) -> Option<Connection> {
    let pid = Pid::from_raw(i32::try_from(process.pid()).ok()?);
    kill(pid, Signal::SIGSTOP).ok()?;
    let request = async {
        let mut connection = Connection::open(&format!("{ADDRESS}:80")).await.ok()?;
        request_member_name(&mut connection).await.ok()?;
        Some(connection)
    };
    let connection = timeout(PROBE_TIMEOUT, request).await.ok().flatten();
    kill(pid, Signal::SIGCONT).ok()?;
    connection
}
