//! Asks the LAN which devices have some addresses, with ARP and neighbour discovery. These functions block.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _},
    net::{IpAddr, Ipv4Addr},
    os::fd::AsRawFd as _,
    thread,
    time::Duration,
};

use nix::{errno::Errno, ifaddrs::getifaddrs, libc, net::if_::InterfaceFlags};
use photon_addresses::{
    frames::{self, Mac},
    link,
};
use socket2::{SockFilter, Socket};

const ANSWER_TIME: Duration = Duration::from_millis(300);
const ANSWERS_MAX: usize = 4_096;
const ETH_P_ALL: u16 = 3;
/// From `linux/if_packet.h`.
const PACKET_QDISC_BYPASS: libc::c_int = 20;

/// An Ethernet interface that is up and resolves addresses.
#[derive(Debug, Clone, Default)]
pub(super) struct Card {
    pub(super) index: u32,
    pub(super) mac: Mac,
    pub(super) addresses: BTreeSet<IpAddr>,
}

/// One question to a card's LAN.
#[derive(Debug, Clone, Copy)]
pub(super) struct Question<'a> {
    pub(super) card: &'a Card,
    pub(super) target: IpAddr,
    /// Whether this node has the address, so that the question must not announce it.
    pub(super) is_own: bool,
}

/// Returns the node's cards by name.
pub(super) fn cards() -> io::Result<BTreeMap<String, Card>> {
    let required = InterfaceFlags::IFF_RUNNING | InterfaceFlags::IFF_BROADCAST;
    let mut cards = BTreeMap::<String, Card>::new();
    for entry in getifaddrs()? {
        let is_usable = entry.flags.contains(required) && !entry.flags.contains(InterfaceFlags::IFF_NOARP);
        let Some(address) = entry.address.filter(|_| is_usable) else { continue };
        // An address may have a label such as `eth0:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default();
        let card = cards.entry(name.to_owned()).or_default();
        if let Some(link) = address.as_link_addr().filter(|link| link.hatype() == libc::ARPHRD_ETHER) {
            card.index = u32::try_from(link.ifindex()).unwrap_or_default();
            card.mac = link.addr().unwrap_or_default();
        }
        card.addresses.extend(address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip())));
        card.addresses.extend(address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())));
    }
    cards.retain(|_, card| card.index != 0);
    Ok(cards)
}

impl Question<'_> {
    /// Returns `None` if the card lacks an address to ask from.
    fn frame(&self) -> Option<Vec<u8>> {
        let mut addresses = self.card.addresses.iter().copied();
        let sender = match self.target {
            // A router that is starting would take a probe for a rival.
            IpAddr::V4(_) if !self.is_own => addresses.find(IpAddr::is_ipv4)?,
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => addresses.find(|address| address.is_ipv6() && !link::is_routable(*address))?,
        };
        frames::solicitation(sender, self.target, self.card.mac)
    }
}

/// Returns the devices that answer each question, or `None` for one that could not be asked.
pub(super) fn ask(questions: &[Question<'_>]) -> Vec<Option<BTreeSet<Mac>>> {
    let mut sockets = BTreeMap::new();
    let mut send = |question: &Question<'_>| {
        let index = question.card.index;
        let socket = sockets.entry(index).or_insert_with(|| open(index)).as_ref().ok()?;
        socket.send(&question.frame()?).ok()
    };
    let is_sent: Vec<bool> = questions.iter().map(|question| send(question).is_some()).collect();
    thread::sleep(ANSWER_TIME);
    let mut answers = BTreeMap::<_, BTreeSet<Mac>>::new();
    let mut frame = [0; 128];
    for (index, socket) in sockets {
        let Ok(mut socket) = socket else { continue };
        for _ in 0..ANSWERS_MAX {
            let Ok(bytes) = socket.read(&mut frame) else { break };
            if let Some((address, mac)) = frames::parse_answer(&frame[..bytes]) {
                answers.entry((index, address)).or_default().insert(mac);
            }
        }
    }
    let devices = |(question, is_sent): (&Question<'_>, bool)| {
        is_sent.then(|| answers.get(&(question.card.index, question.target)).cloned().unwrap_or_default())
    };
    questions.iter().zip(is_sent).map(devices).collect()
}

/// Opens a socket that sends and receives past the eBPF program, which would answer for floating IPs itself.
fn open(index: u32) -> io::Result<Socket> {
    let socket = Socket::from(link::open(index, ETH_P_ALL)?);
    // Classic BPF for `arp[6:2] == 2 or (ip6[6] == 58 and ip6[40] == 136)`.
    let filter = [
        (0x28, 0, 0, 12),
        (0x15, 0, 2, 0x0806),
        (0x28, 0, 0, 20),
        (0x15, 5, 6, 2),
        (0x15, 0, 5, 0x86dd),
        (0x30, 0, 0, 20),
        (0x15, 0, 3, 58),
        (0x30, 0, 0, 54),
        (0x15, 0, 1, 136),
        (6, 0, 0, 128),
        (6, 0, 0, 0),
    ];
    socket.attach_filter(&filter.map(|(code, yes, no, value)| SockFilter::new(code, yes, no, value)))?;
    let enabled: libc::c_int = 1;
    let bytes = libc::socklen_t::try_from(size_of_val(&enabled)).map_err(io::Error::other)?;
    // SAFETY: the kernel reads one `int` from the pointer.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_PACKET,
            PACKET_QDISC_BYPASS,
            (&raw const enabled).cast(),
            bytes,
        )
    };
    Errno::result(result)?;
    // Other frames may have filled the buffer before the filter was attached.
    for _ in 0..ANSWERS_MAX {
        if (&socket).read(&mut [0]).is_err() {
            break;
        }
    }
    Ok(socket)
}
