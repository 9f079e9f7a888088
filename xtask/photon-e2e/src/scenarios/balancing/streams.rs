//! Connections and datagrams whose protocol FiberLB does not know.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};

use super::{Run, TOLD_AT_MOST, clients::answer, members, say, says};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{Process, output},
    s3::Connection,
    wait::wait_for,
};

/// Each way, at the same time.
const BULK_BYTES: usize = 256 << 20;
const PIECE_BYTES: usize = 64 << 10;
const ENDED_AT_MOST: Duration = Duration::from_secs(60);
const CLIENTS: usize = 16;
const CONNECTIONS_EACH: usize = 200;
const QUERIES: usize = 20;

/// Says everything back, and ends once its client has, until the tasks are dropped. Returns its address.
async fn echo(tasks: &mut JoinSet<()>) -> Result<String> {
    let listener = TcpListener::bind(("127.0.0.1", ports::free(1)?[0])).await?;
    let address = listener.local_addr()?.to_string();
    tasks.spawn(async move {
        let mut clients = JoinSet::new();
        loop {
            // A check ends its connection as soon as there is one.
            let Ok((mut client, _)) = listener.accept().await else { continue };
            clients.spawn(async move {
                let (mut from, mut to) = client.split();
                copy(&mut from, &mut to).await?;
                to.shutdown().await
            });
            while clients.try_join_next().is_some() {}
        }
    });
    Ok(address)
}

/// Sends much, ends, and gets all of it back.
async fn exchange(address: &str) -> Result<()> {
    let (mut answers, mut requests) = TcpStream::connect(address).await?.into_split();
    let piece = |number: usize| number.to_le_bytes().repeat(PIECE_BYTES / size_of::<usize>());
    let sent = async {
        for number in 0..BULK_BYTES / PIECE_BYTES {
            requests.write_all(&piece(number)).await?;
        }
        requests.shutdown().await.map_err(anyhow::Error::from)
    };
    let arrived = async {
        let mut room = vec![0; PIECE_BYTES];
        for number in 0..BULK_BYTES / PIECE_BYTES {
            answers.read_exact(&mut room).await?;
            ensure!(room == piece(number), "piece {number} is not what was sent");
        }
        ensure!(answers.read(&mut room).await? == 0, "more arrives than was sent");
        anyhow::Ok(())
    };
    let (sent, arrived) = timeout(ENDED_AT_MOST, async { tokio::join!(sent, arrived) }).await?;
    sent.and(arrived)
}

/// Many clients that say a word each time, and hear it again.
async fn greet(address: &str) -> Result<()> {
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let address = address.to_owned();
        clients.spawn(async move {
            for number in 0..CONNECTIONS_EACH {
                let mut stream = TcpStream::connect(&address).await?;
                stream.write_all(&number.to_le_bytes()).await?;
                stream.shutdown().await?;
                let mut answer = Vec::new();
                stream.read_to_end(&mut answer).await?;
                ensure!(answer == number.to_le_bytes(), "{number} comes back as {answer:?}");
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = timeout(ENDED_AT_MOST, clients.join_next()).await? {
        ended??;
    }
    Ok(())
}

/// A long exchange, short ones, members that die, names of hosts by UDP, and clients that proxies tell of.
pub(in crate::scenarios) async fn streams_and_datagrams_pass_as_they_are(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let mut tasks = JoinSet::new();
    let (listen, member) = (ports::free(1)?[0], echo(&mut tasks).await?);
    cloud.photon(&["lb", "create", "echo", "--listen", &format!("{listen}/tcp"), "--member", &member])?;
    let (address, started) = (format!("127.0.0.1:{listen}"), Instant::now());
    exchange(&address).await.context("a long exchange")?;
    let took = started.elapsed().as_secs_f64();
    greet(&address).await.context("short connections")?;

    members_die_behind_a_port_of_tcp(&cloud, &run.folder).await?;
    members_die_behind_a_port_of_udp(&cloud, &run.folder).await?;
    proxies_tell_of_their_clients(&cloud, &run.folder).await?;
    let connections = CLIENTS * CONNECTIONS_EACH;
    say(&format!(
        "256 MiB went there and back in {took:.1} s, and {connections} short connections were whole"
    ));
    Ok(())
}

/// Connections are refused to the load balancer, and to none of its clients.
async fn members_die_behind_a_port_of_tcp(cloud: &Cloud, folder: &Path) -> Result<()> {
    let (listen, mut members) = (ports::free(1)?[0], members(folder, &["one", "two"]).await?);
    let (port, both) = (format!("{listen}/tcp"), format!("{},{}", members[0].address, members[1].address));
    cloud.photon(&["lb", "create", "db", "--listen", &port, "--member", &both])?;
    members[0].process.kill_9()?;
    for _ in 0..QUERIES {
        let mut connection = Connection::open(&format!("127.0.0.1:{listen}")).await?;
        let (name, _) = answer(&mut connection).await.context("a member has died")?;
        ensure!(name == "two", "{name} was killed, and has answered");
    }
    cloud.photon(&["lb", "delete", "db", "--cascade"]).map(drop)
}

/// What a server of names says of a host.
fn ask(port: u16) -> Result<String> {
    let port = port.to_string();
    let question = ["@127.0.0.1", "-p", &port, "+short", "+noedns", "+tries=1", "+time=5", "a.example"];
    output(Command::new("dig").args(question))
}

/// Starts a server of names, and waits until it answers.
pub(super) async fn name_server(folder: &Path, port: u16) -> Result<Process> {
    let (own, log) = (std::env::current_exe()?.display().to_string(), folder.join(format!("dns-{port}.log")));
    let process = Process::start(&own, &["dns-echo", &port.to_string()], &log)?;
    let answered = async || ask(port).ok().filter(|answer| !answer.is_empty());
    wait_for("a server of names to answer", TOLD_AT_MOST, answered).await?;
    Ok(process)
}

/// Asks a port of a load balancer many times; a [`name_server`] has to answer each time.
pub(super) fn names_are_answered(port: u16) -> Result<()> {
    (0..QUERIES).try_for_each(|_| {
        let answer = ask(port)?;
        ensure!(answer.trim() == "10.0.0.1", "a host is at {answer:?}");
        Ok(())
    })
}

async fn members_die_behind_a_port_of_udp(cloud: &Cloud, folder: &Path) -> Result<()> {
    let (listen, servers) = (ports::free(1)?[0], ports::free(2)?);
    let mut processes = Vec::new();
    for port in &servers {
        processes.push(name_server(folder, *port).await?);
    }
    let members: Vec<String> = servers.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let port = format!("{listen}/udp");
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "names", "--listen", &port, "--member", &members.join(","),
        "--check-interval-ms", "200", "--check-rise", "1", "--check-fall", "1",
    ])?;
    names_are_answered(listen)?;
    processes[0].kill_9()?;
    let is_told = async || {
        let shown = cloud.photon(&["lb", "show", "names"]).ok()?;
        says(&shown, &members[0], "no", "down: connection refused").then_some(())
    };
    wait_for("a member that refuses datagrams to be down", TOLD_AT_MOST, is_told).await?;
    names_are_answered(listen).context("one of two servers has died")?;
    cloud.photon(&["lb", "delete", "names", "--cascade"]).map(drop)
}

/// One load balancer is the proxy before another one, which believes what it says.
async fn proxies_tell_of_their_clients(cloud: &Cloud, folder: &Path) -> Result<()> {
    let (free, members) = (ports::free(2)?, members(folder, &["behind"]).await?);
    let [front, back] = [free[0].to_string(), free[1].to_string()];
    cloud.photon(&["lb", "create", "back", "--listen", &back, "--member", &members[0].address])?;
    let listener = format!("back-{back}");
    cloud.photon(&["lb", "listener", "update", &listener, "--proxy-protocol-from", "127.0.0.0/8"])?;
    let (port, member) = (format!("{front}/tcp"), format!("127.0.0.1:{back}"));
    cloud.photon(&[
        "lb",
        "create",
        "front",
        "--listen",
        &port,
        "--member",
        &member,
        "--proxy-protocol",
        "v2",
    ])?;
    let curl = |port: &str, more: &[&str]| {
        let url = format!("http://127.0.0.1:{port}/");
        output(Command::new("curl").args(["--silent", "--fail", "--max-time", "10"]).args(more).arg(url))
    };
    ensure!(curl(&front, &[])? == "behind", "the header of one is nothing to the other");
    ensure!(curl(&back, &["--haproxy-protocol"])? == "behind", "curl's header is refused");
    ensure!(curl(&back, &[]).is_err(), "who should be a proxy gets in without a header");
    Ok(())
}
