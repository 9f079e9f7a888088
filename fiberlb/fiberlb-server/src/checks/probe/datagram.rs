//! The UDP health probe. It can only detect a closed port, which the member's host reports by ICMP.

use std::{io, net::SocketAddr, num::NonZeroU32, time::Duration};

use tokio::time::timeout;

/// Sends one byte, as Octavia does, and waits up to `wait` for an ICMP error.
pub(super) async fn probe(
    address: SocketAddr,
    interface: Option<NonZeroU32>,
    wait: Duration,
) -> io::Result<()> {
    let socket = crate::dial::udp(address, interface)?;
    socket.send(b"X").await?;
    match timeout(wait, socket.recv(&mut [0])).await {
        Ok(result) => result.map(|_bytes| ()),
        Err(_elapsed) => Ok(()),
    }
}
