//! Asks a guest which IPv4 addresses it has, with ARP probes (RFC 5227 §2.1.1).
//!
//! The sender of a probe is the guest's own MAC address. A guest that is just checking an address for duplicates
//! would take any other for a rival, and the reply stays off the LAN.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::{AsRawFd as _, OwnedFd},
    ptr,
};

use nix::{
    libc::{AF_PACKET, sockaddr_ll},
    sys::socket::{LinkAddr, MsgFlags, SockaddrLike as _, sendto},
};
use photon_addresses::link;
use prismnet_fabric::Mac;

const ARP: u16 = 0x0806;

/// Sends probes through one socket, because closing one blocks for milliseconds.
#[derive(Debug, Default)]
pub(super) struct Prober {
    socket: Option<OwnedFd>,
}

impl Prober {
    /// Without a probe, the guest's own traffic decides, so a failure is harmless.
    pub(super) fn send(&mut self, interface: u32, guest: Mac, addresses: &BTreeSet<IpAddr>) {
        for address in addresses {
            if let IpAddr::V4(address) = address
                && let Err(error) = self.send_frame(interface, &probe(guest, *address))
            {
                tracing::debug!(interface, %error, "could not send an ARP probe to a guest");
            }
        }
    }

    fn send_frame(&mut self, interface: u32, frame: &[u8]) -> io::Result<()> {
        let socket = match &self.socket {
            Some(socket) => socket,
            None => self.socket.insert(link::open(0, 0)?),
        };
        let destination = sockaddr_ll {
            sll_family: u16::try_from(AF_PACKET).map_err(io::Error::other)?,
            sll_protocol: ARP.to_be(),
            sll_ifindex: interface.cast_signed(),
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: 0,
            sll_addr: [0; 8],
        };
        // SAFETY: the pointer refers to a complete `sockaddr_ll`, which is copied.
        let destination = unsafe { LinkAddr::from_raw(ptr::from_ref(&destination).cast(), None) };
        sendto(
            socket.as_raw_fd(),
            frame,
            &destination.ok_or(io::ErrorKind::InvalidInput)?,
            MsgFlags::empty(),
        )?;
        Ok(())
    }
}

fn probe(Mac(guest): Mac, address: Ipv4Addr) -> Vec<u8> {
    let request = [0, 1, 8, 0, 6, 4, 0, 1];
    [&guest[..], &Mac::NETWORK.0, &ARP.to_be_bytes(), &request, &guest, &[0; 10], &address.octets(), &[0; 18]]
        .concat()
}
