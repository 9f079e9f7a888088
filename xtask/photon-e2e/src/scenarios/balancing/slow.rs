//! Clients that are slow on purpose, as `slowhttptest` makes them: they send heads or data byte by byte, or hardly read.
//!
//! Those that ask for thousands of ranges are not slow themselves: each sends one large `HEAD`, by which it hopes to keep the server busy, and
//! wants its connection to end with the answer. So it does, here as with nginx and HAProxy.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy, sink},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::{Clients, NAME, Run, create, members, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    isolated::Isolated,
    process::{Process, forget_resident_bytes_max, resident_bytes_max},
    wait::wait_for,
};

/// `slowhttptest`'s options for its four modes, and whether clients keep their connections.
const MODES: [(&str, &str, bool); 4] =
    [("heads", "-H", true), ("data", "-B", true), ("ranges", "-R", false), ("reading", "-X", true)];
const CONNECTIONS: &str = "1000";
/// What `slowhttptest` says when all its clients were answered, and their connections have ended.
const ALL_ENDED: &str = "No open connections left";
const SECONDS: &str = "20";
const ENDED_AT_MOST: Duration = Duration::from_secs(60);
const GROWTH_BYTES_MAX: u64 = 64 << 20;
/// Least, usual and most bytes that the kernel keeps of what somebody does not read. With the usual megabytes, a thousand of them would take
/// the machine's memory, and the load balancer would have nothing to wait for.
const KEPT_BYTES: (&str, &str) = ("/proc/sys/net/ipv4/tcp_wmem", "4096 16384 65536");
const ANSWER_BYTES: usize = 1 << 20;
static PIECE: [u8; 64 << 10] = [b'a'; 64 << 10];

/// A server that reads all of a request, and has much to say.
async fn serve(listener: TcpListener) -> Result<()> {
    let mut clients = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await?;
        clients.spawn(answer(client));
        while clients.try_join_next().is_some() {}
    }
}

async fn answer(client: TcpStream) -> Result<()> {
    let mut client = BufReader::new(client);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if client.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let lower = head.to_ascii_lowercase();
        let length = lower.lines().find_map(|line| line.strip_prefix("content-length:"));
        let length = length.map_or(Ok(0), |length| length.trim().parse::<u64>())?;
        copy(&mut (&mut client).take(length), &mut sink()).await?;
        let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {ANSWER_BYTES}\r\n\r\n");
        client.write_all(answer.as_bytes()).await?;
        if !head.starts_with("HEAD ") {
            for _ in 0..ANSWER_BYTES / PIECE.len() {
                client.write_all(&PIECE).await?;
            }
        }
    }
}

/// Runs one of the modes to its end, and makes sure that all connections were there at the same time, or have ended as they should.
async fn play(folder: &Path, (name, option, stays): (&str, &str, bool), url: &str) -> Result<()> {
    let log = folder.join(format!("slow-{name}.log"));
    let words = [option, "-c", CONNECTIONS, "-r", "500", "-i", "5", "-l", SECONDS, "-u", url];
    let mut process = Process::start("slowhttptest", &words, &log)?;
    let ended = async || process.ended().transpose();
    let status = wait_for("slowhttptest to end", ENDED_AT_MOST, ended).await??;
    let said = fs::read_to_string(&log)?;
    let mut counts = said.split("connected:").skip(1).filter_map(|rest| rest.lines().next());
    let were_there = counts.any(|count| count.trim_end().ends_with(CONNECTIONS));
    let is_right = if stays { were_there } else { said.contains(ALL_ENDED) };
    ensure!(status.success() && is_right, "slowhttptest ended with {status}: {}", process.last_words());
    Ok(())
}

/// Others are served throughout.
pub(in crate::scenarios) async fn slow_clients_take_little_memory_and_nothing_from_others(
    run: Run,
) -> Result<()> {
    Isolated::start(move || slow_down(run.folder)).outcome().await
}

async fn slow_down(folder: PathBuf) -> Result<()> {
    // This holds for the network that the scenario has to itself.
    fs::write(KEPT_BYTES.0, KEPT_BYTES.1).with_context(|| format!("{} cannot be written", KEPT_BYTES.0))?;
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&folder, layout).await?;
    let members = members(&folder, &["one", "two"]).await?;
    let port = create(&cloud, &members)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (large, mut server) = (listener.local_addr()?.to_string(), JoinSet::new());
    server.spawn(serve(listener));
    cloud.photon(&["lb", "pool", "create", NAME, "large", "--member", &large, "--check", "none"])?;
    cloud.photon(&["lb", "policy", "create", NAME, "--if", "path = /large", "--to-pool", "large"])?;
    let balancer = cloud.processes().last().context("nothing runs")?;
    let mut clients = Clients::start(port);
    clients.until_answered_by(&["one", "two"]).await?;

    let (url, mut grown) = (format!("http://127.0.0.1:{port}/large"), Vec::new());
    forget_resident_bytes_max(balancer)?;
    let before = resident_bytes_max(balancer)?;
    for mode in MODES {
        play(&folder, mode, &url).await.with_context(|| format!("slow {}", mode.0))?;
        clients.until_answered_by(&["one", "two"]).await.with_context(|| format!("slow {}", mode.0))?;
        let growth = resident_bytes_max(balancer)?.saturating_sub(before);
        grown.push(format!("{}: {} MiB", mode.0, growth >> 20));
        ensure!(growth <= GROWTH_BYTES_MAX, "for slow {}, {} MiB were taken", mode.0, growth >> 20);
    }
    let answers = clients.end().await?;
    say(&format!(
        "{answers} requests were answered beside {CONNECTIONS} slow clients; memory grew, up to slow {}",
        grown.join(", ")
    ));
    Ok(())
}
