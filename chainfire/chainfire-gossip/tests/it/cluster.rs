//! Tests with real nodes on loopback, in one process. Each test uses its own IP address, because a dead
//! node's port may be reused while its cluster still sends to it.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use chainfire_gossip::{
    Config, Event, Gossip, Handle, Identity, Key, Keyring, Member, Metadata, Metrics, Node, NodeId, Outbox,
    Path, Sockets, Start, Status,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    sync::mpsc,
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// Deliberately generous. A passing test never reaches it.
const TIMEOUT: Duration = Duration::from_secs(120);

struct RunningNode {
    id: u64,
    addr: SocketAddr,
    handle: Handle,
    events: mpsc::Receiver<Event>,
    metrics: Metrics,
    stopping: CancellationToken,
    tasks: JoinSet<io::Result<()>>,
}

fn key(byte: u8) -> Key {
    Key::new([byte; 32])
}

fn metadata(name: &str) -> Metadata {
    Metadata::new(name, "zone-a", vec![], vec!["flaredb".to_owned()]).unwrap()
}

fn start(id: u64, addr: SocketAddr, seeds: Vec<SocketAddr>) -> Start {
    Start {
        config: Config::default(),
        identity: Identity::new(NodeId(id), addr, 1),
        metadata: metadata(&format!("node-{id}")),
        seeds,
        keyring: Keyring::new(key(1)),
        entropy: [u8::try_from(id).unwrap(); 32],
    }
}

async fn run(net: u8, id: u64, seeds: Vec<SocketAddr>) -> RunningNode {
    let sockets = Sockets::bind(([127, 0, net, 1], 0).into()).await.unwrap();
    let addr = sockets.addr().unwrap();
    let metrics = Metrics::default();
    let (node, handle, events) = Node::new(sockets, start(id, addr, seeds), metrics.clone()).unwrap();
    let stopping = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.spawn(node.run(stopping.clone()));
    RunningNode { id, addr, handle, events, metrics, stopping, tasks }
}

/// Starts nodes 1 to `count` and waits until they all have each other's metadata.
async fn cluster(net: u8, count: u64) -> Vec<RunningNode> {
    let mut nodes = vec![run(net, 1, vec![]).await];
    for id in 2..=count {
        nodes.push(run(net, id, vec![nodes[0].addr]).await);
    }
    for (node, id) in pairs(&nodes) {
        node.wait_for_member(id, |member| member.is_active() && member.metadata.is_some()).await;
    }
    nodes
}

/// Pairs each node with the ID of every other node.
fn pairs(nodes: &[RunningNode]) -> impl Iterator<Item = (&RunningNode, u64)> {
    nodes
        .iter()
        .flat_map(|node| nodes.iter().map(move |other| (node, other.id)))
        .filter(|(node, id)| node.id != *id)
}

impl RunningNode {
    /// Waits until this node's view of member `id` satisfies `predicate`.
    async fn wait_for_member(&self, id: u64, predicate: impl Fn(&Member) -> bool) {
        let mut members = self.handle.members();
        let condition = members.wait_for(|members| {
            members.iter().any(|member| member.identity.node == NodeId(id) && predicate(member))
        });
        match tokio::time::timeout(TIMEOUT, condition).await {
            Ok(condition) => drop(condition.unwrap()),
            Err(_) => panic!(
                "node {} timed out waiting for the state of node {id}: {:?}",
                self.id,
                self.handle.members().borrow()
            ),
        }
    }
}

#[tokio::test]
async fn all_nodes_detect_failure_and_graceful_leave() {
    let mut nodes = cluster(31, 5).await;
    let mut dead = nodes.pop().unwrap();
    dead.tasks.shutdown().await;
    let died_at = Instant::now();
    for node in &nodes {
        node.wait_for_member(5, |member| member.status == Status::Failed).await;
    }
    println!("all nodes detected the failure after {:?}", died_at.elapsed());
    let mut leaver = nodes.pop().unwrap();
    leaver.stopping.cancel();
    leaver.tasks.join_next().await.unwrap().unwrap().unwrap();
    for node in &mut nodes {
        node.wait_for_member(4, |member| member.status == Status::Left).await;
        while node.events.recv().await.unwrap() != Event::Left(NodeId(4)) {}
    }
}

#[tokio::test]
async fn live_key_rotation_rejects_no_packets() {
    let nodes = cluster(32, 5).await;
    for node in &nodes {
        node.handle.add_key(key(2)).await.unwrap();
    }
    for node in &nodes {
        let ids = node.handle.use_key(key(2).id()).await.unwrap();
        assert_eq!(ids, [key(2).id(), key(1).id()]);
        // All other nodes still accept this node's packets, whichever key is their primary.
        node.handle.set_metadata(metadata("renamed")).await.unwrap();
        for other in nodes.iter().filter(|other| other.id != node.id) {
            let renamed = |member: &Member| {
                member.metadata.as_ref().is_some_and(|metadata| metadata.name() == "renamed")
            };
            other.wait_for_member(node.id, renamed).await;
        }
    }
    let rejected_count = || nodes.iter().map(|node| node.metrics.foreign.get()).sum::<u64>();
    assert_eq!(rejected_count(), 0);
    for node in &nodes {
        assert_eq!(node.handle.remove_key(key(1).id()).await.unwrap(), [key(2).id()]);
    }
    for (node, id) in pairs(&nodes) {
        node.wait_for_member(id, Member::is_active).await;
    }
    assert!(nodes[0].handle.use_key(key(1).id()).await.is_err());
}

#[tokio::test]
async fn foreign_and_oversized_packets_are_counted_and_ignored() {
    let nodes = cluster(33, 2).await;
    let foreign_socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    foreign_socket.send_to(&[1; 300], nodes[0].addr).await.unwrap();
    foreign_socket.send_to(&[1; 1401], nodes[0].addr).await.unwrap();
    let wait_for_counters = async {
        while nodes[0].metrics.foreign.get() == 0 || nodes[0].metrics.malformed.get() == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait_for_counters).await.unwrap();
    nodes[0].wait_for_member(2, Member::is_active).await;
}

async fn write(stream: &mut TcpStream, packet: &[u8]) -> io::Result<()> {
    stream.write_u16(u16::try_from(packet.len()).unwrap()).await?;
    stream.write_all(packet).await
}

async fn read(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}

/// Announces a socketless core over one TCP stream. It receives a challenge and then the member list.
async fn announce_over_tcp(core: &mut Gossip, node: SocketAddr) -> io::Result<()> {
    let now = core.wake_at().unwrap();
    let mut out = Outbox::default();
    core.wake(now, &mut out);
    let mut stream = TcpStream::connect(node).await?;
    for packet in out.packets {
        write(&mut stream, &packet.bytes).await?;
        for _ in ["challenge", "feed"] {
            let mut out = Outbox::default();
            core.receive(now, &read(&mut stream).await?, Path::Stream, &mut out);
            for reply in out.replies {
                write(&mut stream, &reply).await?;
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn join_works_over_tcp_only() {
    let node = run(34, 1, vec![]).await;
    // This socket is never read, so responses can only arrive over TCP.
    let unread_socket = UdpSocket::bind("127.0.34.2:0").await.unwrap();
    let start = start(2, unread_socket.local_addr().unwrap(), vec![node.addr]);
    let mut core = Gossip::new(start, Metrics::default()).unwrap();
    core.begin(Duration::ZERO, &mut Outbox::default());
    let join = async {
        while !core.member(NodeId(1)).is_some_and(Member::is_active) {
            // On a busy host the stream's 500 ms lifetime may expire. Retry with a new stream.
            if let Err(error) = announce_over_tcp(&mut core, node.addr).await {
                println!("{error}");
            }
        }
    };
    tokio::time::timeout(TIMEOUT, join).await.unwrap();
}
