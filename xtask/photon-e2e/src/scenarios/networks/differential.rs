//! Differential test of the data plane. The same topology is built with PrismNET and with plain nftables
//! routers. The model predicts who receives each random packet, and both implementations must match it.

mod nftables;
mod packets;
mod topology;

use std::{collections::BTreeMap, io, time::Duration};

use anyhow::{Context as _, Result, ensure};
use prismnet_fabric::{Flows, Verdict};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;

use self::{packets::Packets, topology::Topology};
use super::{
    Run, print_note,
    testbed::{Guest, PacketSocket, Testbed},
};
use crate::{isolated::Isolated, wait::Timeout};

const PACKETS: u16 = 100;
const MANY_PACKETS: u16 = 1_000;
/// Every test packet ends with this marker, followed by its sequence number.
const MARK: [u8; 6] = *b"packet";
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a packet is assumed to have been dropped.
const DROP_WAIT: Duration = Duration::from_millis(10);
/// Stops the guests' kernels from replying. Packet sockets still see all traffic.
const SILENCE: &str =
    "nft table inet silence { chain input { type filter hook input priority 0; policy drop; }; }";

pub(in crate::scenarios) async fn three_data_planes_agree(run: Run) -> Result<()> {
    Isolated::start(move || compare_data_planes(run, PACKETS)).outcome().await
}

pub(in crate::scenarios) async fn three_data_planes_agree_about_a_thousand_packets(run: Run) -> Result<()> {
    Isolated::start(move || compare_data_planes(run, MANY_PACKETS)).outcome().await
}

async fn compare_data_planes(Run { seed, dir }: Run, count: u16) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let topology = Topology::build(&mut rng);
    let mut testbed = Testbed::start(&dir).await?;
    let guests = topology.deploy(&mut testbed).await?;
    let nftables_guests = nftables::deploy(&topology, &mut testbed.network, &dir)?;
    let mut planes = [DataPlane::new("PrismNET", &guests)?, DataPlane::new("nftables", &nftables_guests)?];

    let mut packets = Packets::default();
    let mut flows = Flows::default();
    let mut verdicts: BTreeMap<String, usize> = BTreeMap::new();
    for number in 0..count {
        let (sender, packet) = packets.generate(&mut rng, &topology, number);
        let verdict = topology.fabric.judge(topology.hosts[sender].id, &packet, &mut flows);
        let receiver = match verdict {
            Verdict::Delivered { to, .. } => topology.hosts.iter().position(|host| host.id == to),
            _ => None,
        };
        let frame = packets::frame(&packet, &[&MARK[..], &number.to_be_bytes()].concat());
        for plane in &mut planes {
            let from = topology.hosts[sender].identity.port_name();
            let result = plane.send_and_check(sender, receiver, (number, frame.as_slice())).await;
            result.with_context(|| {
                format!("{}: packet {number} of {from}, {verdict:?}: {packet:?}", plane.name)
            })?;
        }
        *verdicts.entry(verdict_label(&verdict)).or_default() += 1;
    }
    for plane in &mut planes {
        // Check again, to catch packets that arrived late.
        plane.check_deliveries().context(plane.name)?;
    }
    let verdicts = verdicts.iter().map(|(verdict, count)| format!("{count} {verdict}"));
    let verdicts = verdicts.collect::<Vec<_>>().join(", ");
    print_note(&format!("the model, PrismNET and nftables agree about {count} packets: {verdicts}"));
    Ok(())
}

fn verdict_label(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Delivered { .. } => "delivered".to_owned(),
        Verdict::Dropped(reason) => format!("{reason:?}"),
        other => format!("{other:?}"),
    }
}

/// A data plane under test, with a packet socket in each guest.
struct DataPlane {
    name: &'static str,
    sockets: Vec<PacketSocket>,
    /// The sender and expected receiver of each packet.
    expected: Vec<(usize, Option<usize>)>,
    /// The actual receivers, by packet number.
    receivers: BTreeMap<u16, Vec<usize>>,
}

impl DataPlane {
    fn new(name: &'static str, guests: &[Guest]) -> Result<Self> {
        guests.iter().try_for_each(|guest| guest.run(SILENCE).map(drop))?;
        let sockets = guests.iter().map(Guest::packet_socket).collect::<Result<Vec<_>>>()?;
        Ok(Self { name, sockets, expected: Vec::new(), receivers: BTreeMap::new() })
    }

    /// Sends a packet, and checks that only `receiver` gets it.
    async fn send_and_check(
        &mut self,
        sender: usize,
        receiver: Option<usize>,
        (number, frame): (u16, &[u8]),
    ) -> Result<()> {
        self.expected.push((sender, receiver));
        self.sockets[sender].send(frame)?;
        if receiver.is_some() {
            let timeout = Timeout::new("the packet", ARRIVAL_TIMEOUT);
            self.collect_arrivals()?;
            while !self.receivers.contains_key(&number) {
                timeout.tick().await?;
                self.collect_arrivals()?;
            }
        } else {
            sleep(DROP_WAIT).await;
        }
        self.check_deliveries()
    }

    /// Checks that each packet so far has reached exactly its expected receiver.
    fn check_deliveries(&mut self) -> Result<()> {
        self.collect_arrivals()?;
        for (number, (_, receiver)) in (0_u16..).zip(&self.expected) {
            let actual = self.receivers.get(&number).map(Vec::as_slice).unwrap_or_default();
            let is_right = actual.iter().eq(receiver);
            ensure!(is_right, "packet {number} went to {actual:?}, and not to {receiver:?}");
        }
        Ok(())
    }

    /// Records the packets that have arrived since the last call.
    fn collect_arrivals(&mut self) -> io::Result<()> {
        for (guest, socket) in self.sockets.iter().enumerate() {
            for frame in socket.frames()? {
                let Some((rest, number)) = frame.split_last_chunk::<2>() else { continue };
                let number = u16::from_be_bytes(*number);
                let expectation = self.expected.get(usize::from(number)).filter(|_| rest.ends_with(&MARK));
                // Ignore the sender, which receives ICMP errors that quote its packet.
                if expectation.is_some_and(|(sender, _)| *sender != guest) {
                    self.receivers.entry(number).or_default().push(guest);
                }
            }
        }
        Ok(())
    }
}
