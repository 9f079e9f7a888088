//! Two projects have identical networks and flows, with the same IP addresses, MAC addresses and ports.
//!
//! Their traffic differs only in each packet's type of service and in a name in the payload.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use super::{
    Run, print_note,
    testbed::{Echo, Guest, NODE_COUNT, NetIdentity, PacketSocket, Testbed, TrafficTag, contains_bytes},
};
use crate::isolated::Isolated;

const TAGS: [TrafficTag; 2] = [
    TrafficTag { name: "red tenant", service_type: 0x20 },
    TrafficTag { name: "blue tenant", service_type: 0x40 },
];
/// The number of flows per tenant. They cover every node, UDP and TCP, and IPv4 and IPv6.
const FLOWS: u16 = 200;
const PORT: u16 = 7_000;
/// The source port of the first flow.
const SOURCE_PORT: u16 = 20_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// EtherType values and IP protocol numbers.
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];
const TCP: u8 = 6;
const UDP: u8 = 17;

/// A sender on the first node, and an echo server on every node.
struct Tenant {
    tag: TrafficTag,
    sender: Guest,
    receivers: Vec<Guest>,
    _echoes: Vec<Echo>,
    captures: Vec<PacketSocket>,
}

pub(in crate::scenarios) async fn tenants_with_overlapping_addresses_are_isolated(run: Run) -> Result<()> {
    Isolated::start(move || check_isolation(run.dir)).outcome().await
}

async fn check_isolation(dir: PathBuf) -> Result<()> {
    let mut testbed = Testbed::start(&dir).await?;
    let tenants = [Tenant::new(&mut testbed, TAGS[0])?, Tenant::new(&mut testbed, TAGS[1])?];
    let flows = tenants.iter().flat_map(|tenant| (0..FLOWS).map(move |number| tenant.check_flow(number)));
    try_join_all(flows).await?;
    let mut frames = 0;
    for tenant in &tenants {
        frames += tenant.check_captures()?;
    }
    print_note(&format!(
        "{FLOWS} flows of each tenant passed; none of {frames} frames was seen by the other one"
    ));
    Ok(())
}

impl Tenant {
    fn new(testbed: &mut Testbed, tag: TrafficTag) -> Result<Self> {
        let project = tag.name.split(' ').next().unwrap_or_default();
        testbed.photon(&format!("project create {project}"))?;
        testbed.create_network(project, 1, "")?;
        let sender = testbed.add_guest(project, 0, NetIdentity::new(1, 10), "")?;
        let mut receivers = Vec::new();
        for (node, number) in (0..NODE_COUNT).zip(11..) {
            receivers.push(testbed.add_guest(project, node, NetIdentity::new(1, number), "")?);
        }
        let endpoints = receivers.iter().flat_map(|guest| [false, true].map(|is_ipv6| (guest, is_ipv6)));
        let echoes =
            endpoints.map(|(guest, is_ipv6)| Echo::start(guest, guest.socket_addr(is_ipv6, PORT), tag));
        let echoes = echoes.collect::<Result<Vec<_>>>()?;
        let captures =
            receivers.iter().chain([&sender]).map(Guest::packet_socket).collect::<Result<Vec<_>>>()?;
        Ok(Self { tag, sender, receivers, _echoes: echoes, captures })
    }

    /// Runs one flow, and checks that the reply comes from this tenant's guest. The other tenant runs the
    /// same flow concurrently.
    async fn check_flow(&self, number: u16) -> Result<()> {
        let is_ipv6 = number % 2 == 1;
        let is_tcp = number / 2 % 2 == 1;
        let message = format!("{} says {number}", self.tag.name);
        let result = timeout(RESPONSE_TIMEOUT, self.echo_request(number, is_ipv6, is_tcp, &message)).await;
        let flow = || format!("flow {number} of the {}", self.tag.name);
        let reply = result.with_context(flow)?.with_context(flow)?;
        ensure!(reply == format!("{}{message}", self.tag.name), "{}: {reply:?}", flow());
        Ok(())
    }

    async fn echo_request(&self, number: u16, is_ipv6: bool, is_tcp: bool, message: &str) -> Result<String> {
        let from = self.sender.socket_addr(is_ipv6, SOURCE_PORT + number);
        let to = self.receivers[usize::from(number) % NODE_COUNT].socket_addr(is_ipv6, PORT);
        let mut reply = vec![0; self.tag.name.len() + message.len()];
        if is_tcp {
            let socket = self.sender.bind_tcp(from)?;
            self.tag.apply_to_tcp(&socket, is_ipv6)?;
            let mut stream = socket.connect(to).await?;
            stream.write_all(message.as_bytes()).await?;
            stream.read_exact(&mut reply).await?;
        } else {
            let socket = self.sender.bind_udp(from)?;
            self.tag.apply_to_udp(&socket, is_ipv6)?;
            socket.connect(to).await?;
            socket.send(message.as_bytes()).await?;
            socket.recv(&mut reply).await?;
        }
        Ok(String::from_utf8_lossy(&reply).into_owned())
    }

    /// Checks that no guest has captured a frame of the other tenant. Returns the number of frames captured.
    fn check_captures(&self) -> Result<usize> {
        let foreign_names = TAGS.iter().filter(|tag| tag.name != self.tag.name);
        let foreign_names: Vec<_> = foreign_names.map(|tag| tag.name.as_bytes()).collect();
        let mut count = 0;
        for capture in &self.captures {
            let frames = capture.frames()?;
            ensure!(
                frames.len() >= usize::from(FLOWS) / NODE_COUNT,
                "a guest captured only {} frames",
                frames.len()
            );
            let is_foreign = |frame: &&Vec<u8>| {
                service_type(frame).is_some_and(|tos| tos != self.tag.service_type)
                    || foreign_names.iter().any(|other| contains_bytes(frame, other))
            };
            let foreign_frame = frames.iter().find(is_foreign);
            ensure!(foreign_frame.is_none(), "the {} has seen {foreign_frame:02x?}", self.tag.name);
            count += frames.len();
        }
        Ok(count)
    }
}

/// Returns a TCP or UDP packet's type of service, without the ECN bits. Other frames are control traffic, and
/// give `None`.
fn service_type(frame: &[u8]) -> Option<u32> {
    let kind = frame.get(12..14)?;
    let ip = frame.get(14..34)?;
    let tos = if kind == IPV4 && [TCP, UDP].contains(&ip[9]) {
        ip[1]
    } else if kind == IPV6 && [TCP, UDP].contains(&ip[6]) {
        (ip[0] << 4) | (ip[1] >> 4)
    } else {
        return None;
    };
    Some(u32::from(tos & 0xfc))
}
