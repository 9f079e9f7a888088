//! Packets that the kernel balances, while the process that told it to is there, stopped, dead, back and ended.
//!
//! The machine is a network namespace, as in `addresses`. Clients and members are at the other end of its network. That the kernel answers, and
//! not the process, is seen when the process is stopped.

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

use super::{Member, NAME, Run, clients::answer, say};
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
const STARTED_AT_MOST: Duration = Duration::from_secs(20);
/// An answer takes a millisecond. Who is stopped gives none.
const ANSWERED_SOON: Duration = Duration::from_millis(500);
const NEW_CLIENTS: usize = 200;
/// What a process says when its program is in place.
const IN_PLACE: &str = "packets are balanced in the kernel";

pub(in crate::scenarios) async fn kernel_balances_packets_without_the_process(run: Run) -> Result<()> {
    Isolated::start(move || balance(run.folder)).outcome().await
}

async fn balance(folder: PathBuf) -> Result<()> {
    // What is kept there goes with this mount.
    output(Command::new("mount").args(["-t", "bpf", "bpf", "/sys/fs/bpf"]))?;
    let network = Network::new(1)?;
    let mut cloud = Cloud::start(&folder, Layout { dns: false, balancers: 1, ..Layout::default() }).await?;
    let mut members = Vec::new();
    for (name, port) in ["one", "two"].into_iter().zip(ports::free(2)?) {
        members.push(Member::start(&folder, name, format!("{}:{port}", address(End::Clients))).await?);
    }
    let pool = ["lb", "address-pool", "create", "office", "--range", RANGE, "--interface", "eth0"];
    cloud.photon(&pool)?;
    let both = format!("{},{}", members[0].address, members[1].address);
    let to = ["--member", &both, "--check", "none"];
    let create = ["lb", "create", NAME, "--address-pool", "office", "--listen", "80/tcp"];
    cloud.photon(&[&create[..], &to].concat())?;
    cloud.photon(&["lb", "listener", "update", &format!("{NAME}-80"), "--kernel-path", "nat"])?;
    // The machine goes on without the database, by what it knows.
    cloud.stop_node(1)?;

    let [enter, namespace] = network.wrapper(0)?;
    let (fiberlb, config) = (binary("fiberlb")?.display().to_string(), cloud.balancer_config(0));
    let config = config.display().to_string();
    let words = [namespace.as_str(), &fiberlb, "serve", "--config", &config];
    let log = folder.join("machine.log");
    let mut process = Process::start(&enter, &words, &log)?;
    let times_in_place = || fs::read_to_string(&log).unwrap_or_default().matches(IN_PLACE).count();
    // A process that is stopped again and again takes no address. It is stopped once it has one.
    let is_in_place = async || (times_in_place() > 0).then_some(());
    wait_for("the program to be in place", STARTED_AT_MOST, is_in_place).await?;
    wait_for("the address to be served", STARTED_AT_MOST, async || ask(ANSWERED_SOON).await.ok()).await?;
    let in_kernel = async || connect_past(&process).await;
    let mut client = wait_for("the kernel to answer for the process", STARTED_AT_MOST, in_kernel).await?;

    process.kill_9()?;
    answer(&mut client).await.context("the process was killed under a client")?;
    let began = Instant::now();
    let mut names = Vec::new();
    for _ in 0..NEW_CLIENTS {
        names.push(
            ask(budget::deadline(ANSWERED_SOON))
                .await
                .context("a new client gets no answer without the process")?,
        );
    }
    let took = began.elapsed();
    for name in ["one", "two"] {
        ensure!(names.iter().any(|other| other == name), "{name} gets no clients");
    }

    process = Process::start(&enter, &words, &log)?;
    let is_replaced = async || (times_in_place() > 1).then_some(());
    wait_for("the next process to replace the program", STARTED_AT_MOST, is_replaced).await?;
    answer(&mut client).await.context("the next process has taken over under a client")?;
    let status = process.terminate()?;
    ensure!(status.success(), "the machine ended with {status}: {}", process.last_words());
    answer(&mut client).await.context("the process has ended under a client")?;
    ensure!(ask(ANSWERED_SOON).await.is_err(), "there are new clients where no process is");
    say(&format!("{NEW_CLIENTS} clients were answered in {} ms without the process", took.as_millis()));
    Ok(())
}

/// Who has answered a new client.
async fn ask(limit: Duration) -> Result<String> {
    let asked = async {
        let mut connection = Connection::open(&format!("{ADDRESS}:80")).await?;
        Ok(answer(&mut connection).await?.0)
    };
    timeout(limit, asked).await?
}

/// A client that has got an answer while the process was stopped.
async fn connect_past(process: &Process) -> Option<Connection> {
    let pid = Pid::from_raw(i32::try_from(process.pid()).ok()?);
    kill(pid, Signal::SIGSTOP).ok()?;
    let asked = async {
        let mut connection = Connection::open(&format!("{ADDRESS}:80")).await.ok()?;
        answer(&mut connection).await.ok()?;
        Some(connection)
    };
    let asked = timeout(ANSWERED_SOON, asked).await.ok().flatten();
    kill(pid, Signal::SIGCONT).ok()?;
    asked
}
