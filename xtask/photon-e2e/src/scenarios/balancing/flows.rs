//! Consistent hashing by source address and port: when one of ten members is removed, the other members keep
//! their flows.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
};

use super::{Run, print_note};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::raise_open_files_limit,
};

const FLOWS: u16 = 3_000;
/// Members are identified by the last octet of their address.
const MEMBERS: u8 = 10;
const REMOVED_MEMBER: u8 = 4;
/// The share of the remaining members' flows that may be remapped.
const MOVED_PERCENT_MAX: usize = 2;
const CONCURRENCY: usize = 64;
/// This process holds both ends of each flow, and needs some spare descriptors.
const FILES: u64 = 8_000;

/// Serves all member addresses. Sends the last octet of the address that was connected to, then echoes.
async fn serve(listener: TcpListener) -> Result<()> {
    let mut clients = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        clients.spawn(async move {
            let IpAddr::V4(member) = client.local_addr()?.ip() else { bail!("a member has an IPv6 address") };
            client.write_u8(member.octets()[3]).await?;
            let (mut reader, mut writer) = client.split();
            copy(&mut reader, &mut writer).await?;
            anyhow::Ok(())
        });
    }
}

/// Connects from the flow's own source address. Returns the stream and the member that accepted it.
async fn connect(flow: u16, from_port: u16, to: SocketAddr) -> Result<(TcpStream, u8)> {
    let [high, low] = flow.to_be_bytes();
    let socket = TcpSocket::new_v4()?;
    // The same source address and port are in use for another destination.
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::new(127, 1, high, low), from_port).into())?;
    let mut stream = socket.connect(to).await?;
    let member = stream.read_u8().await?;
    Ok((stream, member))
}

/// Uses real connections, which stay open during the removal.
pub(in crate::scenarios) async fn flows_keep_their_members_when_another_is_removed(run: Run) -> Result<()> {
    raise_open_files_limit(FILES)?;
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let free = ports::free(3)?;
    let listen = free[0];
    let member_port = free[1];
    let from_port = free[2];
    let mut server = JoinSet::new();
    server.spawn(serve(TcpListener::bind((Ipv4Addr::UNSPECIFIED, member_port)).await?));
    let address = |member: u8| format!("127.0.3.{member}:{member_port}");
    let port = format!("{listen}/tcp");
    let members = (1..=MEMBERS).map(address).collect::<Vec<_>>().join(",");
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "flows", "--listen", &port, "--member", &members,
        "--algorithm", "source-ip-port", "--check", "none",
    ])?;

    // The listener accepts on all addresses, and only the source determines the member.
    let first = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 1), listen));
    let second = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), listen));
    let connecting = stream::iter(0..FLOWS).map(|flow| connect(flow, from_port, first));
    let mut before: Vec<_> = connecting.buffered(CONCURRENCY).try_collect().await.context("before")?;
    cloud.photon(&["lb", "member", "remove", "flows", &address(REMOVED_MEMBER)])?;
    let connecting = stream::iter(0..FLOWS).map(|flow| async move {
        let (_stream, member) = connect(flow, from_port, second).await?;
        anyhow::Ok(member)
    });
    let after: Vec<_> = connecting.buffered(CONCURRENCY).try_collect().await.context("after")?;

    for (stream, member) in &mut before {
        stream.write_u8(*member).await?;
        let echoed =
            stream.read_u8().await.with_context(|| format!("a flow of member {member} is broken"))?;
        ensure!(echoed == *member, "a flow has got another member");
    }
    ensure!(!after.contains(&REMOVED_MEMBER), "a member that was removed gets new flows");
    let others: Vec<_> = before
        .iter()
        .map(|(_, member)| *member)
        .zip(after)
        .filter(|(before, _)| *before != REMOVED_MEMBER)
        .collect();
    let moved = others.iter().filter(|(before, after)| before != after).count();
    print_note(&format!("{moved} of {} flows of other members moved, and none was broken", others.len()));
    ensure!(moved * 100 <= others.len() * MOVED_PERCENT_MAX, "{moved} of {} flows moved", others.len());
    Ok(())
}
