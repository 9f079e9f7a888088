//! Looks up a port's instance and its data in the local PlasmaVMC process.
//!
//! PlasmaVMC is queried on demand with a short timeout, and its responses are cached briefly. PrismNET never
//! reads PlasmaVMC's records directly.

pub(super) mod pages;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use photon_runtime::{ClientTls, ConfigError, Context, client::ClientError, errors::chain};
use plasmavmc_proto::v1::{self, DescribeGuestRequest, guests_client::GuestsClient};
use tokio::time::{Instant, timeout};
use tonic::{Status, transport::Channel};
use uuid::Uuid;

use super::directory::Guest;

/// The longest that a guest's request waits for PlasmaVMC.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// A booting guest requests dozens of pages in quick succession.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// A caching client for PlasmaVMC's instance metadata.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    /// `None` if this node runs no instances.
    client: Option<GuestsClient<Channel>>,
    tls: ClientTls,
    /// Lookup results and their times, by port ID.
    cache: Mutex<HashMap<Uuid, (Instant, InstanceLookup)>>,
    /// Whether the last request failed.
    is_failing: AtomicBool,
}

/// The result of looking up a port's instance.
#[derive(Debug, Clone)]
pub(super) enum InstanceLookup {
    /// The port does not belong to an instance.
    NotAnInstance,
    /// The port belongs to this instance.
    Instance(Arc<v1::Guest>),
    /// The lookup failed, so the port may or may not belong to an instance.
    Unavailable,
}

impl Instances {
    /// Creates a client that connects lazily. Requires a Tokio runtime, and fails if `api` is not a usable
    /// URL.
    pub(crate) fn new(api: Option<&str>, context: &Context) -> Result<Self, ConfigError> {
        let Some(api) = api else { return Ok(Self::default()) };
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        let invalid_url = |error: ClientError| {
            let found = format!("{api:?} ({})", chain(&error));
            ConfigError::invalid("node.instances", found, "the URL of PlasmaVMC's control API")
        };
        let channel = tls.endpoint(api).map_err(invalid_url)?.connect_lazy();
        Ok(Self { client: Some(GuestsClient::new(channel)), tls, ..Self::default() })
    }

    /// Looks up the instance that a guest's port belongs to.
    pub(super) async fn lookup(&self, guest: &Guest) -> InstanceLookup {
        // An instance's port always has a device ID.
        let has_device = !guest.record.device_id.is_empty();
        let Some(client) = self.client.as_ref().filter(|_| has_device) else {
            return InstanceLookup::NotAnInstance;
        };
        if let Some(lookup) = self.cached(guest.port) {
            return lookup;
        }
        let lookup = self.fetch(client.clone(), guest.port).await;
        let mut cache = self.cache.lock();
        cache.retain(|_, (cached_at, _)| cached_at.elapsed() < CACHE_TTL);
        cache.insert(guest.port, (Instant::now(), lookup.clone()));
        lookup
    }

    /// Returns the cached result, unless it has expired.
    fn cached(&self, port: Uuid) -> Option<InstanceLookup> {
        let cache = self.cache.lock();
        let (cached_at, lookup) = cache.get(&port)?;
        (cached_at.elapsed() < CACHE_TTL).then(|| lookup.clone())
    }

    async fn fetch(&self, mut client: GuestsClient<Channel>, port: Uuid) -> InstanceLookup {
        let request = DescribeGuestRequest { port_id: port.to_string() };
        let timeout_error = |_elapsed| Err(Status::deadline_exceeded("the request timed out"));
        match timeout(LOOKUP_TIMEOUT, client.describe_guest(request)).await.unwrap_or_else(timeout_error) {
            Ok(response) => {
                self.is_failing.store(false, Ordering::Relaxed);
                response
                    .into_inner()
                    .guest
                    .map_or(InstanceLookup::NotAnInstance, |guest| InstanceLookup::Instance(Arc::new(guest)))
            }
            Err(status) => {
                // Log once per outage instead of once per request.
                if !self.is_failing.swap(true, Ordering::Relaxed) {
                    let why = self.tls.explain(&status);
                    tracing::warn!(why, "cannot get instance metadata from PlasmaVMC");
                }
                InstanceLookup::Unavailable
            }
        }
    }
}

#[cfg(test)]
mod tests;
