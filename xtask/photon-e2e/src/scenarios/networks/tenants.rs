//! Two projects with the same networks: addresses, MAC addresses and ports are those of the other one as well, and so are all flows.
//!
//! What tells them apart is a service type, which is on every packet, and a name in what they say.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use super::{
    Run, say,
    testbed::{Echo, Guest, MACHINES, Station, Testbed, Voice, Wire, holds},
};
use crate::isolated::Isolated;

const VOICES: [Voice; 2] =
    [Voice { name: "red tenant", service_type: 0x20 }, Voice { name: "blue tenant", service_type: 0x40 }];
/// Of each tenant, to all machines, by UDP and TCP, of IPv4 and IPv6.
const FLOWS: u16 = 200;
const PORT: u16 = 7_000;
/// Of the first flow.
const SOURCE_PORT: u16 = 20_000;
const ANSWERED_AT_MOST: Duration = Duration::from_secs(20);

/// Where service types are: the frame's bytes 14 and 15, but for the bits that others may change.
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];
const TCP: u8 = 6;
const UDP: u8 = 17;

/// One that sends, at the first machine, and one at each machine that answers.
struct Tenant {
    voice: Voice,
    sender: Guest,
    receivers: Vec<Guest>,
    _echoes: Vec<Echo>,
    wires: Vec<Wire>,
}

pub(in crate::scenarios) async fn two_tenants_with_the_same_addresses_never_meet(run: Run) -> Result<()> {
    Isolated::start(move || meet(run.folder)).outcome().await
}

async fn meet(folder: PathBuf) -> Result<()> {
    let mut site = Testbed::start(&folder).await?;
    let tenants = [Tenant::new(&mut site, VOICES[0])?, Tenant::new(&mut site, VOICES[1])?];
    let flows = tenants.iter().flat_map(|tenant| (0..FLOWS).map(move |number| tenant.converse(number)));
    try_join_all(flows).await?;
    let mut frames = 0;
    for tenant in &tenants {
        frames += tenant.looks_through_frames()?;
    }
    say(&format!("{FLOWS} flows of each tenant passed; none of {frames} frames was seen by the other one"));
    Ok(())
}

impl Tenant {
    fn new(site: &mut Testbed, voice: Voice) -> Result<Self> {
        let project = voice.name.split(' ').next().unwrap_or_default();
        site.photon(&format!("project create {project}"))?;
        site.create_network(project, 1, "")?;
        let sender = site.guest(project, 0, Station::new(1, 10), "")?;
        let mut receivers = Vec::new();
        for (machine, number) in (0..MACHINES).zip(11..) {
            receivers.push(site.guest(project, machine, Station::new(1, number), "")?);
        }
        let places = receivers.iter().flat_map(|guest| [false, true].map(|is_ipv6| (guest, is_ipv6)));
        let echoes = places.map(|(guest, is_ipv6)| Echo::start(guest, guest.at(is_ipv6, PORT), voice));
        let echoes = echoes.collect::<Result<Vec<_>>>()?;
        let wires = receivers.iter().chain([&sender]).map(Guest::wire).collect::<Result<Vec<_>>>()?;
        Ok(Self { voice, sender, receivers, _echoes: echoes, wires })
    }

    /// Has one flow, and makes sure that the answer is from the tenant's own guest. The other tenant has the same flow at the same time.
    async fn converse(&self, number: u16) -> Result<()> {
        let (is_ipv6, is_tcp) = (number % 2 == 1, number / 2 % 2 == 1);
        let said = format!("{} says {number}", self.voice.name);
        let answered = timeout(ANSWERED_AT_MOST, self.ask(number, is_ipv6, is_tcp, &said)).await;
        let flow = || format!("flow {number} of the {}", self.voice.name);
        let heard = answered.with_context(flow)?.with_context(flow)?;
        ensure!(heard == format!("{}{said}", self.voice.name), "{}: {heard:?}", flow());
        Ok(())
    }

    async fn ask(&self, number: u16, is_ipv6: bool, is_tcp: bool, said: &str) -> Result<String> {
        let from = self.sender.at(is_ipv6, SOURCE_PORT + number);
        let to = self.receivers[usize::from(number) % MACHINES].at(is_ipv6, PORT);
        let mut heard = vec![0; self.voice.name.len() + said.len()];
        if is_tcp {
            let socket = self.sender.socket(from)?;
            self.voice.give(&socket, is_ipv6)?;
            let mut stream = socket.connect(to).await?;
            stream.write_all(said.as_bytes()).await?;
            stream.read_exact(&mut heard).await?;
        } else {
            let socket = self.sender.datagrams(from)?;
            self.voice.give_datagrams(&socket, is_ipv6)?;
            socket.connect(to).await?;
            socket.send(said.as_bytes()).await?;
            socket.recv(&mut heard).await?;
        }
        Ok(String::from_utf8_lossy(&heard).into_owned())
    }

    /// Makes sure that no guest has seen a frame of the other tenant; returns how many they have seen.
    fn looks_through_frames(&self) -> Result<usize> {
        let others = VOICES.iter().filter(|voice| voice.name != self.voice.name);
        let others: Vec<_> = others.map(|voice| voice.name.as_bytes()).collect();
        let mut count = 0;
        for wire in &self.wires {
            let frames = wire.frames()?;
            ensure!(frames.len() >= usize::from(FLOWS) / MACHINES, "a guest has seen only {}", frames.len());
            let is_strange = |frame: &&Vec<u8>| {
                service_type(frame).is_some_and(|found| found != self.voice.service_type)
                    || others.iter().any(|other| holds(frame, other))
            };
            let strange = frames.iter().find(is_strange);
            ensure!(strange.is_none(), "the {} has seen {strange:02x?}", self.voice.name);
            count += frames.len();
        }
        Ok(count)
    }
}

/// That of a packet which is from one of the flows. Guests also talk to the network itself.
fn service_type(frame: &[u8]) -> Option<u32> {
    let (kind, ip) = (frame.get(12..14)?, frame.get(14..34)?);
    let found = if kind == IPV4 && [TCP, UDP].contains(&ip[9]) {
        ip[1]
    } else if kind == IPV6 && [TCP, UDP].contains(&ip[6]) {
        (ip[0] << 4) | (ip[1] >> 4)
    } else {
        return None;
    };
    Some(u32::from(found & 0xfc))
}
