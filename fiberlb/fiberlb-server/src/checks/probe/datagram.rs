//! The UDP health probe. It can only detect a closed port, which the member's host reports by ICMP.

use std::{io, net::SocketAddr, num::NonZeroU32, time::Duration};

use tokio::time::timeout;

/// Sends a byte, as Octavia does, and waits for so long whether it is refused.
pub(super) async fn knock(
    address: SocketAddr,
    interface: Option<NonZeroU32>,
    patience: Duration,
) -> io::Result<()> {
    let socket = crate::dial::udp(address, interface)?;
    socket.send(b"X").await?;
    match timeout(patience, socket.recv(&mut [0])).await {
        Ok(answered) => answered.map(|_bytes| ()),
        Err(_elapsed) => Ok(()),
    }
}
