//! Tests the path of VXLAN between nodes, firewalls included, with frames that belong to no network.

use std::{
    collections::BTreeSet,
    io::{self, Read as _},
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use nix::{libc, net::if_::if_nametoindex};
use socket2::{SockFilter, Socket};
use tokio::time::sleep;

use super::OVERLAY;

const ROUNDS: usize = 10;
const INTERVAL: Duration = Duration::from_millis(200);
/// VXLAN's header, and Ethernet's with the EtherType for local experiments. The sender's name follows.
const VXLAN: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0];
const ETHERNET: [u8; 14] = [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 0x88, 0xb5];
const FRAMES_PER_ROUND_MAX: usize = 1_024;

/// Sends probes to `peers`, and returns the names of the nodes whose probes arrive meanwhile. Returns `None`
/// if this node has no overlay device.
pub(crate) async fn exchange(
    name: &str,
    local: IpAddr,
    peers: &[IpAddr],
    port: u16,
) -> io::Result<Option<BTreeSet<String>>> {
    let sender = UdpSocket::bind((local, 0))?;
    let capture = if_nametoindex(OVERLAY).ok().map(open_capture).transpose()?;
    sender.set_nonblocking(true)?;
    let packet = [&VXLAN[..], &ETHERNET, name.as_bytes()].concat();
    let mut frame = [0; 300];
    let mut senders = BTreeSet::new();
    for _ in 0..ROUNDS {
        // Ignore send errors: the peer reports the probe as missing.
        peers.iter().for_each(|peer| drop(sender.send_to(&packet, (*peer, port))));
        sleep(INTERVAL).await;
        for _ in 0..FRAMES_PER_ROUND_MAX {
            let Some(Ok(bytes)) = capture.as_ref().map(|mut capture| capture.read(&mut frame)) else { break };
            senders.extend(
                frame[..bytes].strip_prefix(&ETHERNET).map(|name| String::from_utf8_lossy(name).into_owned()),
            );
        }
    }
    Ok(capture.map(|_| senders))
}

/// Opens a packet socket for probes. Only an `ETH_P_ALL` socket sees frames before the program drops them.
fn open_capture(interface: u32) -> io::Result<Socket> {
    let all_protocols = u16::try_from(libc::ETH_P_ALL).map_err(io::Error::other)?;
    let socket = Socket::from(photon_addresses::link::open(interface, all_protocols)?);
    // Classic BPF for `ether proto 0x88b5`.
    let filter = [(0x28, 0, 0, 12), (0x15, 0, 1, 0x88b5), (6, 0, 0, u32::MAX), (6, 0, 0, 0)];
    socket.attach_filter(&filter.map(|(code, yes, no, value)| SockFilter::new(code, yes, no, value)))?;
    Ok(socket)
}
