//! Resolves members' host names with the node's resolver. Only the control plane does this; no request waits
//! for DNS.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::LazyLock,
    time::Duration,
};

use photon_runtime::Budget;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use crate::metadata::networks::HostRecord;

const ADDRESSES_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(6);
/// `getaddrinfo` cannot be cancelled, so this bounds the threads that slow name servers can hold.
static THREADS: Semaphore = Semaphore::const_new(64);
static PROJECT_THREADS: LazyLock<Budget> = LazyLock::new(Budget::default);
const PROJECT_THREADS_MAX: usize = 16;

/// Resolves a host name. If it has more than `ADDRESSES_MAX` addresses, the lowest are returned.
pub(crate) async fn resolve(project: &str, host: &HostRecord) -> io::Result<BTreeSet<SocketAddr>> {
    let query = (host.name.clone(), host.port);
    let project_permit = PROJECT_THREADS.try_acquire(project.to_owned(), PROJECT_THREADS_MAX);
    let project_permit =
        project_permit.ok_or_else(|| io::Error::other("the project has too many lookups in progress"))?;
    let lookup = async {
        let permit = THREADS.acquire().await.map_err(io::Error::other)?;
        spawn_blocking(move || {
            let _permit = permit;
            let _project_permit = project_permit;
            query.to_socket_addrs()
        })
        .await?
    };
    let addresses: BTreeSet<_> =
        timeout(TIMEOUT, lookup).await??.map(|address| address.ip().to_canonical()).collect();
    Ok(addresses.into_iter().take(ADDRESSES_MAX).map(|ip| SocketAddr::new(ip, host.port)).collect())
}
