//! Resolves members' host names with the node's resolver. Only the control plane does this; no request waits for DNS.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    time::Duration,
};

use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use crate::metadata::networks::HostRecord;

const ADDRESSES_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(6);
/// `getaddrinfo` cannot be cancelled, so this bounds the threads that slow name servers can hold.
static THREADS: Semaphore = Semaphore::const_new(64);

/// The addresses of a host; the lowest ones if there are too many.
pub(crate) async fn resolve(host: &HostRecord) -> io::Result<BTreeSet<SocketAddr>> {
    let query = (host.name.clone(), host.port);
    let lookup = async {
        let permit = THREADS.acquire().await.map_err(io::Error::other)?;
        spawn_blocking(move || {
            let _permit = permit;
            query.to_socket_addrs()
        })
        .await?
    };
    let found: BTreeSet<_> =
        timeout(TIMEOUT, lookup).await??.map(|address| address.ip().to_canonical()).collect();
    Ok(found.into_iter().take(ADDRESSES_MAX).map(|ip| SocketAddr::new(ip, host.port)).collect())
}
