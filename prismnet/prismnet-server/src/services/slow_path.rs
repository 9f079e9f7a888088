//! Frames that the kernel's program cannot finish (`slow_path.h` in `prismnet-ebpf`): packets to fragment, fragments that came early,
//! VRRP advertisements, and announcements of shared addresses.
//!
//! What is sent back arrives again at the interface where it came in, so all rules apply to it. Under a flood, frames are lost here as on any link.

mod fragments;

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    io,
    net::IpAddr,
    os::fd::AsRawFd as _,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use nix::sys::socket::{LinkAddr, MsgFlags, recvfrom, sendto};
use photon_runtime::{StartError, Tasks, errors::chain};
use tokio::{io::Interest, net::UdpSocket, sync::Notify, task::JoinSet, time::sleep};

use super::{context::ServiceContext, directory::ipv4, sockets::datagrams_of, spawn};
use crate::{
    devices::ServiceNamespace,
    editor::{Author, ClaimAddress, EditError, Editor},
};

const ETHER_TYPE: u16 = 0x88b6;
const HEADER_BYTES: usize = 14;
const FRAGMENT: u8 = 1;
const DELAY: u8 = 2;
const CLAIM: u8 = 3;
const REPLICATE: u8 = 4;
/// How long a fragment waits for its first one, and how many may wait.
const REORDER_TIME: Duration = Duration::from_millis(50);
const DELAYED_MAX: usize = 1_024;
/// Ports that get one advertisement.
const PEERS_MAX: usize = 32;
/// Announcements of one project that wait to be recorded.
const PENDING_MAX: usize = 1_024;
/// After each write, so that no guest can flood the store; and after one that has failed.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Interfaces and addresses, oldest first.
type Announcements = VecDeque<(u32, IpAddr)>;

struct SlowPath {
    socket: Arc<UdpSocket>,
    reception: ServiceContext,
    /// Announced addresses by project. Projects take turns.
    pending: Mutex<BTreeMap<Arc<String>, Announcements>>,
    announced: Notify,
}

pub(super) fn start(
    room: &ServiceNamespace,
    reception: &ServiceContext,
    editor: &Editor,
    tasks: &Tasks,
) -> Result<(), StartError> {
    let socket = datagrams_of(room.visit(|| photon_addresses::link::open(0, ETHER_TYPE))?.into())?;
    let path = Arc::new(SlowPath {
        socket,
        reception: reception.clone(),
        pending: Mutex::default(),
        announced: Notify::new(),
    });
    spawn(tasks, "slow path", Arc::clone(&path).serve());
    spawn(tasks, "shared addresses", path.record_claims(editor.clone()));
    Ok(())
}

impl SlowPath {
    async fn serve(self: Arc<Self>) -> Infallible {
        let (mut buffer, mut delayed) = (vec![0; 1 << 16], JoinSet::new());
        loop {
            let receive =
                || recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut buffer).map_err(io::Error::from);
            let Ok((bytes, Some(link))) = self.socket.async_io(Interest::READABLE, receive).await else {
                sleep(WRITE_PAUSE).await;
                continue;
            };
            while delayed.try_join_next().is_some() {}
            let Some((&[_, task, high, low, a, b, c, d, ..], frame)) =
                buffer[..bytes].split_first_chunk::<HEADER_BYTES>()
            else {
                continue;
            };
            let interface = u32::from_be_bytes([a, b, c, d]);
            let frames = match task {
                FRAGMENT => fragments::cut(frame, u16::from_be_bytes([high, low]).into()),
                REPLICATE => self.replicas(interface, frame),
                CLAIM => {
                    self.note_claim(interface, frame);
                    None
                }
                DELAY if delayed.len() < DELAYED_MAX => {
                    let (path, frame) = (Arc::clone(&self), frame.to_vec());
                    delayed.spawn(async move {
                        sleep(REORDER_TIME).await;
                        path.reinject(&link, interface, &frame);
                    });
                    None
                }
                _ => None,
            };
            frames.iter().flatten().for_each(|frame| self.reinject(&link, interface, frame));
        }
    }

    fn reinject(&self, link: &LinkAddr, interface: u32, frame: &[u8]) {
        let Some((header, packet)) = frame.split_first_chunk::<HEADER_BYTES>() else { return };
        let (addresses, ether_type) = header.split_at(12);
        let frame =
            [addresses, &ETHER_TYPE.to_be_bytes(), packet, &interface.to_be_bytes(), ether_type, &[0, 0]]
                .concat();
        if let Err(error) = sendto(self.socket.as_raw_fd(), &frame, link, MsgFlags::empty()) {
            tracing::debug!(%error, "a frame of the slow path was lost");
        }
    }

    /// A copy of an advertisement for each port that could share an address with its sender, addressed to it as the next hop.
    fn replicas(&self, interface: u32, frame: &[u8]) -> Option<Vec<Vec<u8>>> {
        let book = self.reception.book();
        let (sender, rest) = (book.guest(interface)?, frame.get(6..)?);
        let peers = book.hosts(sender).next()?.net.ports().iter().filter(|(id, port)| {
            let shares = port.pairs.iter().any(|pair| {
                !sender.record.is_guarded
                    || sender.record.pairs.iter().any(|own| crate::ipam::overlap(own.prefix, pair.prefix))
            });
            **id != sender.port && port.binding.is_some() && (shares || !port.is_guarded)
        });
        let addresses = peers.filter_map(|(_, port)| port.addresses.iter().find_map(|own| ipv4(own.address)));
        Some(
            addresses
                .take(PEERS_MAX)
                .map(|address| [&[0x0a, 0x52], &address.octets()[..], rest].concat())
                .collect(),
        )
    }

    fn note_claim(&self, interface: u32, frame: &[u8]) {
        // The sender of ARP, or the target of a neighbour advertisement.
        let address = match frame.get(12..14) {
            Some([8, 6]) => {
                frame.get(28..).and_then(|rest| rest.first_chunk::<4>()).map(|octets| IpAddr::from(*octets))
            }
            _ => {
                frame.get(62..).and_then(|rest| rest.first_chunk::<16>()).map(|octets| IpAddr::from(*octets))
            }
        };
        let project = self.reception.book().guest(interface).map(|guest| Arc::clone(&guest.project));
        let Some((project, address)) = project.zip(address) else { return };
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = pending.entry(project).or_default();
        if queue.len() < PENDING_MAX && !queue.contains(&(interface, address)) {
            queue.push_back((interface, address));
        }
        self.announced.notify_one();
    }

    async fn record_claims(self: Arc<Self>, editor: Editor) -> Infallible {
        let author = Author { name: "its guest".to_owned(), is_operator: false };
        loop {
            let round = self.next_round();
            if round.is_empty() {
                self.announced.notified().await;
            }
            for (interface, address) in round {
                let Some((project, claim)) = self.claim(interface, address) else { continue };
                let written = editor.edit(&project, &author, &claim).await;
                sleep(WRITE_PAUSE).await;
                if let Err(error @ (EditError::Store(_) | EditError::Busy | EditError::Contended)) = written {
                    tracing::warn!(error = %chain(&error), %address, "could not move a shared address; trying again");
                    sleep(RETRY_PAUSE).await;
                    let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
                    pending.entry(project).or_default().push_front((interface, address));
                }
            }
        }
    }

    /// Takes the oldest announcement of each project.
    fn next_round(&self) -> Announcements {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        pending.retain(|_, queue| !queue.is_empty());
        pending.values_mut().filter_map(VecDeque::pop_front).collect()
    }

    /// The change that gives an address to a guest, and its project; `None`: it has the address, or may not have it.
    fn claim(&self, interface: u32, address: IpAddr) -> Option<(Arc<String>, ClaimAddress)> {
        let book = self.reception.book();
        let guest = book.guest(interface).filter(|guest| guest.network.may_claim(&guest.record, address))?;
        let (latest, holder) =
            book.hosts(guest).next()?.net.claims.get(&address).copied().unwrap_or_default();
        let number = photon_records::unix_ms().max(latest + 1);
        (holder != guest.port)
            .then(|| (Arc::clone(&guest.project), ClaimAddress { port: guest.port, address, number }))
    }
}
