//! Handles the frames that the eBPF program passes to user space (`slow_path.h` in `prismnet-ebpf`): packets
//! to fragment, out-of-order fragments, VRRP advertisements, and announcements of shared addresses.
//!
//! Frames are reinjected at the interface where they arrived, so all rules apply to them. Under a flood,
//! frames are dropped, as on any link.

mod fragments;
mod vrrp;

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    io,
    net::IpAddr,
    os::fd::AsRawFd as _,
    sync::Arc,
    time::Duration,
};

use nix::sys::socket::{LinkAddr, MsgFlags, recvfrom, sendto};
use parking_lot::Mutex;
use photon_runtime::{StartError, Tasks, errors::chain};
use prismnet_fabric::Mac;
use tokio::{io::Interest, net::UdpSocket, sync::Notify, task::JoinSet, time::sleep};

use super::{context::ServiceContext, sockets::into_tokio_socket, spawn};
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
const CLAIM_AND_RETURN: u8 = 5;
const NEIGHBOR_SOLICITATION: u8 = 135;
/// How long an out-of-order fragment is delayed so that the first fragment can arrive, and how many may be
/// delayed at once.
const REORDER_TIME: Duration = Duration::from_millis(50);
const DELAYED_MAX: usize = 1_024;
/// The maximum number of ports that an advertisement is replicated to.
const PEERS_MAX: usize = 32;
/// The maximum number of unrecorded announcements per project.
const PENDING_MAX: usize = 1_024;
/// The delays after each write, so that a guest cannot flood the store, and after a failed write.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A guest's use of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Announcement {
    interface: u32,
    address: IpAddr,
    mac: Mac,
}

/// Oldest first.
type Announcements = VecDeque<Announcement>;

struct SlowPath {
    socket: Arc<UdpSocket>,
    service_context: ServiceContext,
    /// Announced addresses by project. Projects take turns.
    pending: Mutex<BTreeMap<Arc<String>, Announcements>>,
    announced: Notify,
}

pub(super) fn start(
    namespace: &ServiceNamespace,
    service_context: &ServiceContext,
    editor: &Editor,
    tasks: &Tasks,
) -> Result<(), StartError> {
    let packet_socket = namespace.run_inside(|| photon_addresses::link::open(0, ETHER_TYPE))?;
    let socket = into_tokio_socket(packet_socket.into())?;
    let slow_path = Arc::new(SlowPath {
        socket,
        service_context: service_context.clone(),
        pending: Mutex::default(),
        announced: Notify::new(),
    });
    spawn(tasks, "slow path", Arc::clone(&slow_path).serve());
    spawn(tasks, "shared addresses", slow_path.record_claims(editor.clone()));
    Ok(())
}

impl SlowPath {
    async fn serve(self: Arc<Self>) -> Infallible {
        let mut buffer = vec![0; 1 << 16];
        let mut delayed = JoinSet::new();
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
                FRAGMENT => fragments::split(frame, u16::from_be_bytes([high, low]).into()),
                REPLICATE => self.replicas(interface, frame),
                CLAIM => {
                    self.enqueue_claim(interface, frame);
                    None
                }
                CLAIM_AND_RETURN => {
                    self.enqueue_claim(interface, frame);
                    Some(vec![frame.to_vec()])
                }
                DELAY if delayed.len() < DELAYED_MAX => {
                    let slow_path = Arc::clone(&self);
                    let frame = frame.to_vec();
                    delayed.spawn(async move {
                        sleep(REORDER_TIME).await;
                        slow_path.reinject(&link, interface, &frame);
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

    /// A copy of an advertisement for each port that could share an address with its sender.
    fn replicas(&self, interface: u32, frame: &[u8]) -> Option<Vec<Vec<u8>>> {
        let directory = self.service_context.directory();
        let sender = directory.guest(interface)?;
        let peers = directory.visible_networks(sender).next()?.net.ports().iter().filter(|(id, port)| {
            let shares_address = port.pairs.iter().any(|pair| {
                !sender.record.is_guarded
                    || sender
                        .record
                        .pairs
                        .iter()
                        .any(|sender_pair| crate::ipam::overlap(sender_pair.prefix, pair.prefix))
            });
            **id != sender.port && port.binding.is_some() && (shares_address || !port.is_guarded)
        });
        let replicas = peers.filter_map(|(_, peer)| vrrp::replica(frame, &sender.record, peer));
        Some(replicas.take(PEERS_MAX).collect())
    }

    fn enqueue_claim(&self, interface: u32, frame: &[u8]) {
        let address = match (frame.get(12..14), frame.get(54)) {
            // The ARP sender address, the source of a neighbour solicitation, or an advertisement's target.
            (Some([8, 6]), _) => octets_at::<4>(frame, 28).map(IpAddr::from),
            (_, Some(&NEIGHBOR_SOLICITATION)) => octets_at::<16>(frame, 22).map(IpAddr::from),
            _ => octets_at::<16>(frame, 62).map(IpAddr::from),
        };
        let mac = octets_at(frame, 6).map(Mac).filter(|mac| !mac.is_group());
        let project =
            self.service_context.directory().guest(interface).map(|guest| Arc::clone(&guest.project));
        let (Some(project), Some(address), Some(mac)) = (project, address, mac) else { return };
        let announcement = Announcement { interface, address, mac };
        let mut pending = self.pending.lock();
        let queue = pending.entry(project).or_default();
        if queue.len() < PENDING_MAX && !queue.contains(&announcement) {
            queue.push_back(announcement);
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
            for announcement in round {
                let Some((project, claim)) = self.claim(announcement) else { continue };
                let result = editor.edit(&project, &author, &claim).await;
                sleep(WRITE_PAUSE).await;
                if let Err(error @ (EditError::Store(_) | EditError::Busy | EditError::Contended)) = result {
                    tracing::warn!(error = %chain(&error), address = %claim.address, "could not move a shared address; trying again");
                    sleep(RETRY_PAUSE).await;
                    let mut pending = self.pending.lock();
                    pending.entry(project).or_default().push_front(announcement);
                }
            }
        }
    }

    /// Takes the oldest announcement of each project.
    fn next_round(&self) -> Announcements {
        let mut pending = self.pending.lock();
        pending.retain(|_, queue| !queue.is_empty());
        pending.values_mut().filter_map(VecDeque::pop_front).collect()
    }

    /// Returns the guest's project and the edit that assigns `address` to the guest. Returns `None` if the
    /// guest already holds the address or may not claim it.
    fn claim(&self, announcement: Announcement) -> Option<(Arc<String>, ClaimAddress)> {
        let Announcement { interface, address, mac } = announcement;
        let directory = self.service_context.directory();
        let guest =
            directory.guest(interface).filter(|guest| guest.network.may_claim(&guest.record, address))?;
        let net = &directory.visible_networks(guest).next()?.net;
        let (latest, holder) = net.claims.get(&address).copied().unwrap_or_default();
        // An address that is merely the port's alone must stay there once a second port is allowed it.
        let is_held = holder == guest.port && latest > 0;
        let has_same_mac = net.network.ports.get(&guest.port)?.mac_for(address) == mac;
        let number = photon_records::unix_ms().max(latest + 1);
        let claim = ClaimAddress { port: guest.port, address, number, mac };
        (!is_held || !has_same_mac).then(|| (Arc::clone(&guest.project), claim))
    }
}

fn octets_at<const N: usize>(frame: &[u8], offset: usize) -> Option<[u8; N]> {
    frame.get(offset..)?.first_chunk().copied()
}
