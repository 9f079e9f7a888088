//! Machines die that have an address of a load balancer. Each of them is a network namespace on one bridge; the clients are at its end.
//!
//! The machines get their plan while they are all in one place, and then go on without a database, each on its own: nothing but what they say to
//! each other decides who has the address.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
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

const MACHINES: usize = 3;
const RANGE: &str = "10.213.0.200-10.213.0.202";
const ADDRESS: &str = "10.213.0.200";
/// From the death of a machine on.
const SERVED_AT_MOST: Duration = Duration::from_secs(1);
/// A machine that starts gives the database a moment before it goes on without it.
const STARTED_AT_MOST: Duration = Duration::from_secs(20);
/// An answer takes a millisecond. Packets to a machine that is dead are not waited for.
const ANSWERED_SOON: Duration = Duration::from_millis(100);
/// For clients that nothing is to happen to, however busy the tests' machine is.
const ANSWERED_AT_MOST: Duration = Duration::from_secs(10);
/// How long an address is watched that is not to move.
const WATCHED: Duration = Duration::from_secs(2);
/// What a machine says when it goes on without the database.
const ON_ITS_OWN: &str = "load is balanced from the checkpoint";

/// A process of FiberLB on a machine of its own.
struct Machine {
    slot: usize,
    log: PathBuf,
    process: Process,
}

/// Once its process is killed, and once the whole machine is gone. The one that returns takes nothing back.
pub(in crate::scenarios) async fn address_of_a_dead_machine_is_served_within_a_second(
    run: Run,
) -> Result<()> {
    Isolated::start(move || lose_machines(run.folder)).outcome().await
}

async fn lose_machines(folder: PathBuf) -> Result<()> {
    let network = Network::new(MACHINES)?;
    let layout = Layout { dns: false, balancers: MACHINES, ..Layout::default() };
    let mut cloud = Cloud::start(&folder, layout).await?;
    let place = format!("{}:{}", address(End::Clients), ports::free(1)?[0]);
    let member = Member::start(&folder, "one", place).await?;
    let pool = ["lb", "address-pool", "create", "office", "--range", RANGE, "--interface", "eth0"];
    cloud.photon(&pool)?;
    let to = ["--member", &member.address, "--check", "none"];
    cloud
        .photon(&[&["lb", "create", NAME, "--address-pool", "office", "--listen", "80"], &to[..]].concat())?;
    // The first process is the database.
    (1..=MACHINES).try_for_each(|number| cloud.stop_node(number))?;

    let start = |slot| start(&cloud, &network, &folder, slot);
    let mut machines = (0..MACHINES).map(start).collect::<Result<Vec<_>>>()?;
    wait_for("the address to be served", STARTED_AT_MOST, is_served).await?;

    let mut first = take_holder(&network, &mut machines)?;
    first.process.kill_9()?;
    let process_died = until_served().await.context("after a process was killed")?;
    let slot = first.slot;
    machines.push(start(slot)?);
    stays(&network, &machines).await?;

    let mut second = take_holder(&network, &mut machines)?;
    ensure!(second.slot != slot, "the machine that has returned has taken the address back");
    output(Command::new("ip").args(["link", "set", &format!("node{}", second.slot), "down"]))?;
    second.process.kill_9()?;
    let machine_died = until_served().await.context("after a machine was lost")?;
    for machine in &mut machines {
        let status = machine.process.terminate()?;
        ensure!(status.success(), "a machine ended with {status}: {}", machine.process.last_words());
        ensure!(!has_address(&network, machine.slot)?, "an address stays where no process is");
    }
    say(&format!(
        "served again {} ms after a process was killed, and {} ms after a machine was lost",
        process_died.as_millis(),
        machine_died.as_millis()
    ));
    Ok(())
}

fn start(cloud: &Cloud, network: &Network, folder: &Path, slot: usize) -> Result<Machine> {
    let [enter, namespace] = network.wrapper(slot)?;
    let fiberlb = binary("fiberlb")?.display().to_string();
    let config = cloud.balancer_config(slot).display().to_string();
    let words = [namespace.as_str(), &fiberlb, "serve", "--config", &config];
    let log = folder.join(format!("machine-{slot}.log"));
    Ok(Machine { slot, process: Process::start(&enter, &words, &log)?, log })
}

fn has_address(network: &Network, slot: usize) -> Result<bool> {
    let [enter, namespace] = network.wrapper(slot)?;
    let listed =
        output(Command::new(enter).arg(namespace).args(["ip", "-o", "address", "show", "dev", "eth0"]))?;
    Ok(listed.contains(&format!("{ADDRESS}/")))
}

/// The machine that has the address, which is no longer among the others.
fn take_holder(network: &Network, machines: &mut Vec<Machine>) -> Result<Machine> {
    for index in 0..machines.len() {
        if has_address(network, machines[index].slot)? {
            return Ok(machines.remove(index));
        }
    }
    anyhow::bail!("no machine has the address")
}

/// Whether a new client gets an answer at once.
async fn is_served() -> Option<()> {
    is_answered(ANSWERED_SOON).await
}

async fn is_answered(at_most: Duration) -> Option<()> {
    let asked = async {
        let mut connection = Connection::open(&format!("{ADDRESS}:80")).await?;
        answer(&mut connection).await
    };
    timeout(at_most, asked).await.ok()?.ok().map(drop)
}

/// How long it takes until the address is served again.
async fn until_served() -> Result<Duration> {
    let died = Instant::now();
    wait_for("the address to be served again", STARTED_AT_MOST, is_served).await?;
    let took = died.elapsed();
    budget::time("failover", took, SERVED_AT_MOST)?;
    Ok(took)
}

/// Sees to it that no client notices that the last machine has returned.
async fn stays(network: &Network, machines: &[Machine]) -> Result<()> {
    let returned = machines.last().context("there is no node")?;
    let starts = || fs::read_to_string(&returned.log).unwrap_or_default().matches(ON_ITS_OWN).count();
    let is_back = async || (starts() > 1).then_some(());
    wait_for("the machine to return", STARTED_AT_MOST, is_back).await?;
    let began = Instant::now();
    while began.elapsed() < WATCHED {
        is_answered(ANSWERED_AT_MOST)
            .await
            .context("a client gets no answer after a machine has returned")?;
    }
    ensure!(
        !has_address(network, returned.slot)?,
        "the machine that has returned has taken the address back"
    );
    Ok(())
}
