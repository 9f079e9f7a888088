//! Looks up a port's instance and its data in the local PlasmaVMC process.
//!
//! It is asked when a guest asks, never for long, and what it says is kept for a moment. Nobody else's records are read here.

pub(super) mod pages;

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use photon_runtime::{ClientTls, ConfigError, Context, client::ClientError, errors::chain};
use plasmavmc_proto::v1::{self, DescribeGuestRequest, guests_client::GuestsClient};
use tokio::time::{Instant, timeout};
use tonic::{Status, transport::Channel};
use uuid::Uuid;

use super::directory::Guest;

/// Guests wait no longer for what PlasmaVMC says.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// A guest that begins asks for dozens of pages at once.
const KEPT_FOR: Duration = Duration::from_secs(1);

/// PlasmaVMC, as far as it tells guests about themselves.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    /// `None`: there are no instances here.
    client: Option<GuestsClient<Channel>>,
    tls: ClientTls,
    /// By the ports of guests, and when it was said.
    kept: Mutex<HashMap<Uuid, (Instant, InstanceLookup)>>,
    /// It has not answered the last time.
    is_silent: AtomicBool,
}

/// What PlasmaVMC says of a guest.
#[derive(Debug, Clone)]
pub(super) enum InstanceLookup {
    /// It is no instance.
    Nothing,
    /// It is this one.
    Instance(Arc<v1::Guest>),
    /// It may be one. Nobody says so now.
    Silence,
}

impl Instances {
    /// Calls nobody yet. Needs a tokio runtime.
    ///
    /// # Errors
    /// Nobody can be called there.
    pub(crate) fn new(api: Option<&str>, context: &Context) -> Result<Self, ConfigError> {
        let Some(api) = api else { return Ok(Self::default()) };
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        let wrong = |error: ClientError| {
            let found = format!("{api:?} ({})", chain(&error));
            ConfigError::invalid("node.instances", found, "the URL of PlasmaVMC's control API")
        };
        let channel = tls.endpoint(api).map_err(wrong)?.connect_lazy();
        Ok(Self { client: Some(GuestsClient::new(channel)), tls, ..Self::default() })
    }

    /// What is said of a guest.
    pub(super) async fn of(&self, guest: &Guest) -> InstanceLookup {
        // The port of an instance says that it belongs to something.
        let is_something = !guest.record.device_id.is_empty();
        let Some(client) = self.client.as_ref().filter(|_| is_something) else {
            return InstanceLookup::Nothing;
        };
        if let Some(told) = self.recall(guest.port) {
            return told;
        }
        let told = self.ask(client.clone(), guest.port).await;
        let mut kept = self.kept();
        kept.retain(|_, (since, _)| since.elapsed() < KEPT_FOR);
        kept.insert(guest.port, (Instant::now(), told.clone()));
        told
    }

    /// What was said a moment ago.
    fn recall(&self, port: Uuid) -> Option<InstanceLookup> {
        let kept = self.kept();
        let (since, told) = kept.get(&port)?;
        (since.elapsed() < KEPT_FOR).then(|| told.clone())
    }

    async fn ask(&self, mut client: GuestsClient<Channel>, port: Uuid) -> InstanceLookup {
        let request = DescribeGuestRequest { port_id: port.to_string() };
        let late = |_elapsed| Err(Status::deadline_exceeded("it takes too long"));
        match timeout(ANSWER_WITHIN, client.describe_guest(request)).await.unwrap_or_else(late) {
            Ok(said) => {
                self.is_silent.store(false, Ordering::Relaxed);
                said.into_inner()
                    .guest
                    .map_or(InstanceLookup::Nothing, |guest| InstanceLookup::Instance(Arc::new(guest)))
            }
            Err(status) => {
                // However many guests ask, it is said once.
                if !self.is_silent.swap(true, Ordering::Relaxed) {
                    let why = self.tls.explain(&status);
                    tracing::warn!(why, "cannot get instance metadata from PlasmaVMC");
                }
                InstanceLookup::Silence
            }
        }
    }

    fn kept(&self) -> MutexGuard<'_, HashMap<Uuid, (Instant, InstanceLookup)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
