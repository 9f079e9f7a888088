//! Random packets in the same networks, made twice: by PrismNET, and of routers with nftables, which know nothing of it. The model says beforehand
//! who gets each packet, and both must do as it says.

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
    Run, say,
    testbed::{Guest, Testbed, Wire},
};
use crate::{isolated::Isolated, wait::Timeout};

const PACKETS: u16 = 100;
const MANY_PACKETS: u16 = 1_000;
/// Stands in each packet, with its number behind it.
const MARK: [u8; 6] = *b"packet";
const ARRIVED_WITHIN: Duration = Duration::from_secs(5);
/// A packet that nobody gets has met whoever drops it by then.
const DROPPED_WITHIN: Duration = Duration::from_millis(10);
/// Has guests hear everything and answer nothing.
const SILENCE: &str =
    "nft table inet silence { chain input { type filter hook input priority 0; policy drop; }; }";

pub(in crate::scenarios) async fn three_data_planes_agree(run: Run) -> Result<()> {
    Isolated::start(move || agree(run, PACKETS)).outcome().await
}

/// The same with more packets.
pub(in crate::scenarios) async fn three_data_planes_agree_about_a_thousand_packets(run: Run) -> Result<()> {
    Isolated::start(move || agree(run, MANY_PACKETS)).outcome().await
}

async fn agree(Run { seed, folder }: Run, count: u16) -> Result<()> {
    let mut dice = StdRng::seed_from_u64(seed);
    let town = Topology::build(&mut dice);
    let mut site = Testbed::start(&folder).await?;
    let guests = town.settle(&mut site).await?;
    let others = nftables::settle(&town, &mut site.network, &folder)?;
    let mut planes = [Plane::new("PrismNET", &guests)?, Plane::new("nftables", &others)?];

    let (mut packets, mut flows) = (Packets::default(), Flows::default());
    let mut verdicts: BTreeMap<String, usize> = BTreeMap::new();
    for number in 0..count {
        let (sender, packet) = packets.draw(&mut dice, &town, number);
        let verdict = town.fabric.judge(town.residents[sender].id, &packet, &mut flows);
        let receiver = match verdict {
            Verdict::Delivered { to, .. } => town.residents.iter().position(|resident| resident.id == to),
            _ => None,
        };
        let frame = packets::frame(&packet, &[&MARK[..], &number.to_be_bytes()].concat());
        for plane in &mut planes {
            let from = town.residents[sender].station.port();
            let is_right = plane.does(sender, receiver, (number, frame.as_slice())).await;
            is_right.with_context(|| {
                format!("{}: packet {number} of {from}, {verdict:?}: {packet:?}", plane.name)
            })?;
        }
        *verdicts.entry(in_words(&verdict)).or_default() += 1;
    }
    for plane in &mut planes {
        // Whatever came late is there now.
        plane.all_is_right().context(plane.name)?;
    }
    let verdicts = verdicts.iter().map(|(verdict, count)| format!("{count} {verdict}"));
    let verdicts = verdicts.collect::<Vec<_>>().join(", ");
    say(&format!("the model, PrismNET and nftables agree about {count} packets: {verdicts}"));
    Ok(())
}

fn in_words(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Delivered { .. } => "delivered".to_owned(),
        Verdict::Dropped(reason) => format!("{reason:?}"),
        other => format!("{other:?}"),
    }
}

/// Something that passes packets between guests, each of which has a wire.
struct Plane {
    name: &'static str,
    wires: Vec<Wire>,
    /// Of each packet, who has sent it, and who should get it.
    expected: Vec<(usize, Option<usize>)>,
    /// Who has got it.
    seen: BTreeMap<u16, Vec<usize>>,
}

impl Plane {
    fn new(name: &'static str, guests: &[Guest]) -> Result<Self> {
        guests.iter().try_for_each(|guest| guest.run(SILENCE).map(drop))?;
        let wires = guests.iter().map(Guest::wire).collect::<Result<Vec<_>>>()?;
        Ok(Self { name, wires, expected: Vec::new(), seen: BTreeMap::new() })
    }

    /// Sends a packet, and makes sure that this one gets it, and nobody else.
    async fn does(
        &mut self,
        sender: usize,
        receiver: Option<usize>,
        (number, frame): (u16, &[u8]),
    ) -> Result<()> {
        self.expected.push((sender, receiver));
        self.wires[sender].send(frame)?;
        if receiver.is_some() {
            let patience = Timeout::new("the packet", ARRIVED_WITHIN);
            self.look()?;
            while !self.seen.contains_key(&number) {
                patience.look_again().await?;
                self.look()?;
            }
        } else {
            sleep(DROPPED_WITHIN).await;
        }
        self.all_is_right()
    }

    /// Makes sure that nobody has got what was not for them.
    fn all_is_right(&mut self) -> Result<()> {
        self.look()?;
        for (number, (_, receiver)) in (0_u16..).zip(&self.expected) {
            let seen = self.seen.get(&number).map(Vec::as_slice).unwrap_or_default();
            let is_right = seen.iter().eq(receiver);
            ensure!(is_right, "packet {number} went to {seen:?}, and not to {receiver:?}");
        }
        Ok(())
    }

    /// Notes what has arrived since the last look.
    fn look(&mut self) -> io::Result<()> {
        for (guest, wire) in self.wires.iter().enumerate() {
            for frame in wire.frames()? {
                let Some((rest, number)) = frame.split_last_chunk::<2>() else { continue };
                let number = u16::from_be_bytes(*number);
                let sent = self.expected.get(usize::from(number)).filter(|_| rest.ends_with(&MARK));
                // Errors about a packet have it in them, and its sender gets them.
                if sent.is_some_and(|(sender, _)| *sender != guest) {
                    self.seen.entry(number).or_default().push(guest);
                }
            }
        }
        Ok(())
    }
}
