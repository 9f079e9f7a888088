//! Layer 4 load balancing of TCP connections and UDP datagrams.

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

use super::{Run, STATUS_TIMEOUT, clients::request_member_name, print_note, shows_member, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{Process, output},
    s3::Connection,
    wait::wait_for,
};

/// Bytes sent in each direction concurrently.
const BULK_BYTES: usize = 256 << 20;
const CHUNK_BYTES: usize = 64 << 10;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
const CLIENTS: usize = 16;
const CONNECTIONS_EACH: usize = 200;
const QUERIES: usize = 20;

/// Starts a TCP echo server in `tasks` and returns its address. It closes each connection after the client
/// does.
async fn echo(tasks: &mut JoinSet<()>) -> Result<String> {
    let listener = TcpListener::bind(("127.0.0.1", ports::free(1)?[0])).await?;
    let address = listener.local_addr()?.to_string();
    tasks.spawn(async move {
        let mut clients = JoinSet::new();
        loop {
            // A health check aborts its connection immediately.
            let Ok((mut client, _)) = listener.accept().await else { continue };
            clients.spawn(async move {
                let (mut reader, mut writer) = client.split();
                copy(&mut reader, &mut writer).await?;
                writer.shutdown().await
            });
            while clients.try_join_next().is_some() {}
        }
    });
    Ok(address)
}

/// Sends a large stream, half-closes, and checks that all of it is echoed.
async fn check_bulk_transfer(address: &str) -> Result<()> {
    let (mut reader, mut writer) = TcpStream::connect(address).await?.into_split();
    let chunk = |number: usize| number.to_le_bytes().repeat(CHUNK_BYTES / size_of::<usize>());
    let send = async {
        for number in 0..BULK_BYTES / CHUNK_BYTES {
            writer.write_all(&chunk(number)).await?;
        }
        writer.shutdown().await.map_err(anyhow::Error::from)
    };
    let receive = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        for number in 0..BULK_BYTES / CHUNK_BYTES {
            reader.read_exact(&mut buffer).await?;
            ensure!(buffer == chunk(number), "piece {number} is not what was sent");
        }
        ensure!(reader.read(&mut buffer).await? == 0, "more arrives than was sent");
        anyhow::Ok(())
    };
    let (send, receive) = timeout(TRANSFER_TIMEOUT, async { tokio::join!(send, receive) }).await?;
    send.and(receive)
}

/// Echoes a short message over each of many connections.
async fn check_short_connections(address: &str) -> Result<()> {
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let address = address.to_owned();
        clients.spawn(async move {
            for number in 0..CONNECTIONS_EACH {
                let mut stream = TcpStream::connect(&address).await?;
                stream.write_all(&number.to_le_bytes()).await?;
                stream.shutdown().await?;
                let mut response = Vec::new();
                stream.read_to_end(&mut response).await?;
                ensure!(response == number.to_le_bytes(), "{number} comes back as {response:?}");
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = timeout(TRANSFER_TIMEOUT, clients.join_next()).await? {
        result??;
    }
    Ok(())
}

/// Covers a bulk transfer, short connections, member failures over TCP and UDP, and the PROXY protocol.
pub(in crate::scenarios) async fn tcp_and_udp_are_forwarded_unchanged(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let mut tasks = JoinSet::new();
    let listen = ports::free(1)?[0];
    let member = echo(&mut tasks).await?;
    cloud.photon(&["lb", "create", "echo", "--listen", &format!("{listen}/tcp"), "--member", &member])?;
    let address = format!("127.0.0.1:{listen}");
    let started = Instant::now();
    check_bulk_transfer(&address).await.context("a long exchange")?;
    let elapsed_s = started.elapsed().as_secs_f64();
    check_short_connections(&address).await.context("short connections")?;

    check_tcp_member_failure(&cloud, &run.dir).await?;
    check_udp_member_failure(&cloud, &run.dir).await?;
    check_proxy_protocol(&cloud, &run.dir).await?;
    let connections = CLIENTS * CONNECTIONS_EACH;
    print_note(&format!(
        "256 MiB were echoed in {elapsed_s:.1} s, and {connections} short connections succeeded"
    ));
    Ok(())
}

/// Checks that clients see no error when a dead member refuses connections.
async fn check_tcp_member_failure(cloud: &Cloud, dir: &Path) -> Result<()> {
    let listen = ports::free(1)?[0];
    let mut members = start_members(dir, &["one", "two"]).await?;
    let port = format!("{listen}/tcp");
    let member_list = format!("{},{}", members[0].address, members[1].address);
    cloud.photon(&["lb", "create", "db", "--listen", &port, "--member", &member_list])?;
    members[0].process.kill_9()?;
    for _ in 0..QUERIES {
        let mut connection = Connection::open(&format!("127.0.0.1:{listen}")).await?;
        let (name, _) = request_member_name(&mut connection).await.context("a member has died")?;
        ensure!(name == "two", "{name} was killed, and has answered");
    }
    cloud.photon(&["lb", "delete", "db", "--cascade"]).map(drop)
}

/// Resolves a test name with `dig`.
fn resolve(port: u16) -> Result<String> {
    let port = port.to_string();
    let args = ["@127.0.0.1", "-p", &port, "+short", "+noedns", "+tries=1", "+time=5", "a.example"];
    output(Command::new("dig").args(args))
}

/// Starts a DNS responder and waits until it answers.
pub(super) async fn start_dns_server(dir: &Path, port: u16) -> Result<Process> {
    let current_exe = std::env::current_exe()?.display().to_string();
    let log = dir.join(format!("dns-{port}.log"));
    let process = Process::start(&current_exe, &["dns-echo", &port.to_string()], &log)?;
    let probe = async || resolve(port).ok().filter(|response| !response.is_empty());
    wait_for("the DNS server to answer", STATUS_TIMEOUT, probe).await?;
    Ok(process)
}

/// Sends several queries to a load balancer's port. A server from [`start_dns_server`] must answer each.
pub(super) fn ensure_dns_answers(port: u16) -> Result<()> {
    (0..QUERIES).try_for_each(|_| {
        let response = resolve(port)?;
        ensure!(response.trim() == "10.0.0.1", "unexpected DNS answer: {response:?}");
        Ok(())
    })
}

async fn check_udp_member_failure(cloud: &Cloud, dir: &Path) -> Result<()> {
    let listen = ports::free(1)?[0];
    let servers = ports::free(2)?;
    let mut processes = Vec::new();
    for port in &servers {
        processes.push(start_dns_server(dir, *port).await?);
    }
    let members: Vec<String> = servers.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let port = format!("{listen}/udp");
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "names", "--listen", &port, "--member", &members.join(","),
        "--check-interval-ms", "200", "--check-rise", "1", "--check-fall", "1",
    ])?;
    ensure_dns_answers(listen)?;
    processes[0].kill_9()?;
    let is_down = async || {
        let status = cloud.photon(&["lb", "show", "names"]).ok()?;
        shows_member(&status, &members[0], "no", "down: connection refused").then_some(())
    };
    wait_for("a member that refuses datagrams to be down", STATUS_TIMEOUT, is_down).await?;
    ensure_dns_answers(listen).context("one of two servers has died")?;
    cloud.photon(&["lb", "delete", "names", "--cascade"]).map(drop)
}

/// Chains two load balancers: the first sends a PROXY header, and the second requires one.
async fn check_proxy_protocol(cloud: &Cloud, dir: &Path) -> Result<()> {
    let free = ports::free(2)?;
    let members = start_members(dir, &["behind"]).await?;
    let front = free[0].to_string();
    let back = free[1].to_string();
    cloud.photon(&["lb", "create", "back", "--listen", &back, "--member", &members[0].address])?;
    let listener = format!("back-{back}");
    cloud.photon(&["lb", "listener", "update", &listener, "--proxy-protocol-from", "127.0.0.0/8"])?;
    let port = format!("{front}/tcp");
    let member = format!("127.0.0.1:{back}");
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
    let curl = |port: &str, extra_args: &[&str]| {
        let url = format!("http://127.0.0.1:{port}/");
        output(
            Command::new("curl").args(["--silent", "--fail", "--max-time", "10"]).args(extra_args).arg(url),
        )
    };
    ensure!(curl(&front, &[])? == "behind", "the first load balancer's header is refused");
    ensure!(curl(&back, &["--haproxy-protocol"])? == "behind", "curl's header is refused");
    ensure!(curl(&back, &[]).is_err(), "a connection without a PROXY header was accepted");
    Ok(())
}
