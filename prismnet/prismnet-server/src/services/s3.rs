//! Relays connections to `s3.internal` to the S3 of the guest's own node.

use std::{io, net::SocketAddr, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{io::copy_bidirectional_with_sizes, net::TcpStream};

use super::streams::Limits;
use crate::budget::Budget;

/// What guests call it.
pub(super) const NAME: &str = "s3.internal";
pub(super) const LIMITS: Limits = Limits { of_guest: 256, budget: Budget::S3, lifetime: Duration::MAX };
const BUFFER_BYTES: usize = 32 << 10;
/// After so much silence, a guest is asked whether it is still there.
const KEEPALIVE: Duration = Duration::from_secs(60);

pub(super) async fn relay(mut guest: TcpStream, s3: SocketAddr) {
    let relayed: io::Result<_> = async {
        let mut server = TcpStream::connect(s3).await?;
        server.set_nodelay(true)?;
        guest.set_nodelay(true)?;
        SockRef::from(&guest).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        copy_bidirectional_with_sizes(&mut guest, &mut server, BUFFER_BYTES, BUFFER_BYTES).await
    }
    .await;
    if let Err(error) = relayed {
        tracing::debug!(%error, "a guest's connection to S3 has ended early");
    }
}
