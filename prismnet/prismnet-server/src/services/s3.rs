//! Relays connections to `s3.internal` to the S3 endpoint on the guest's node.

use std::{io, net::SocketAddr, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{io::copy_bidirectional_with_sizes, net::TcpStream};

use super::tcp::Limits;
use crate::budget::Budget;

/// The host name that guests use.
pub(super) const NAME: &str = "s3.internal";
pub(super) const LIMITS: Limits = Limits { per_guest: 256, budget: Budget::S3, lifetime: Duration::MAX };
const BUFFER_BYTES: usize = 32 << 10;
/// The idle time before TCP keepalive probes are sent to the guest.
const KEEPALIVE: Duration = Duration::from_secs(60);

pub(super) async fn relay(mut guest: TcpStream, s3: SocketAddr) {
    let result: io::Result<_> = async {
        let mut server = TcpStream::connect(s3).await?;
        server.set_nodelay(true)?;
        guest.set_nodelay(true)?;
        SockRef::from(&guest).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        copy_bidirectional_with_sizes(&mut guest, &mut server, BUFFER_BYTES, BUFFER_BYTES).await
    }
    .await;
    if let Err(error) = result {
        tracing::debug!(%error, "a guest's S3 connection closed early");
    }
}
