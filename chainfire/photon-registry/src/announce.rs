//! Keeps a process registered while it accepts requests.

use std::{convert::Infallible, time::Duration};

use chainfire_client::{
    Error, Registry,
    registry::{Health, Instance, Registration},
};
use photon_runtime::{ConfigError, Context, StartError, Takeover, errors::chain, health::Readiness};
use tokio::{sync::watch, time::sleep};

use crate::RegistryConfig;

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Short, because deregistration delays shutdown.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// The details that a service supplies for its registration.
#[derive(Debug, Clone)]
pub struct ServiceInfo {
    /// The service name.
    pub service: &'static str,
    /// Distinguishes the service's instances on one node.
    pub number: String,
    /// The address to register, unless `registry.address` overrides it.
    pub address: String,
}

impl ServiceInfo {
    /// The details of a service that is called through its gRPC control API.
    pub fn control_api(service: &'static str, context: &Context) -> Self {
        let scheme = if context.tls.is_some() { "https" } else { "http" };
        let address = format!("{scheme}://{}", context.grpc);
        Self { service, number: context.grpc.port().to_string(), address }
    }
}

/// Spawns a task that registers the process, keeps it registered, and deregisters it on drain unless a
/// successor process takes over. Does nothing if no registry is configured.
///
/// # Errors
/// If the configuration is invalid.
pub fn announce(config: &RegistryConfig, info: ServiceInfo, context: &Context) -> Result<(), StartError> {
    if !config.is_on() {
        return Ok(());
    }
    let instance = instance(config, info)?;
    let invalid_endpoints = |error: Error| {
        ConfigError::invalid("registry.endpoints", chain(&error).to_string(), "URLs of ChainFire's nodes")
    };
    let registry = config.registry(context.tls.as_deref()).map_err(invalid_endpoints)?;
    let readiness = context.health.watch();
    let takeover = context.takeover.clone();
    let announcer =
        Announcer { registry, instance, ttl: config.ttl(), readiness, takeover: takeover.clone() };
    let draining = context.shutdown.draining();
    context.tasks.spawn("registration", async move {
        let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await else { return };
        let mut current_registration = None;
        tokio::select! {
            () = draining.cancelled() => {}
            never = announcer.run(&mut current_registration) => match never {},
        }
        if !takeover.is_superseded() {
            deregister(current_registration).await;
        }
    });
    Ok(())
}

fn instance(config: &RegistryConfig, info: ServiceInfo) -> Result<Instance, StartError> {
    let node = config.node()?;
    let address = if config.address.is_empty() { info.address } else { config.address.clone() };
    let mut instance = Instance::new(info.service, format!("{node}-{}", info.number), node, address);
    instance.zone = config.zone.clone();
    instance.tags = config.tags.clone();
    instance.weight = config.weight;
    Ok(instance)
}

struct Announcer {
    registry: Registry,
    instance: Instance,
    ttl: Duration,
    readiness: watch::Receiver<Readiness>,
    takeover: Takeover,
}

impl Announcer {
    async fn run(mut self, current_registration: &mut Option<Registration>) -> Infallible {
        loop {
            self.instance.health = health(&self.readiness.borrow_and_update());
            match self.registry.register(self.instance.clone(), self.ttl).await {
                Ok(registration) => self.maintain(current_registration.insert(registration)).await,
                Err(error) => tracing::warn!(error = %chain(&error), "the process is not registered yet"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Keeps the registration alive and its health current. Returns on a permanent error.
    async fn maintain(&mut self, registration: &mut Registration) {
        tracing::info!(instance = registration.instance().id, "the process is registered");
        // Set after a failed update: `registration` then has the new health, but the registry may not.
        let mut needs_retry = false;
        loop {
            tokio::select! {
                error = registration.keep() => {
                    return tracing::warn!(error = %chain(&error), "the process is not registered any more");
                }
                () = sleep(RETRY_DELAY), if needs_retry => {}
                changed = self.readiness.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            self.instance.health = health(&self.readiness.borrow_and_update());
            let needs_update = needs_retry || registration.instance().health != self.instance.health;
            needs_retry = false;
            // A healthy successor process shares this record, so do not overwrite it.
            if self.takeover.is_superseded() || !needs_update {
                continue;
            }
            if let Err(error) = registration.update(self.instance.clone()).await {
                tracing::warn!(error = %chain(&error), "could not report the process's health to the registry");
                // If the lease was lost, `keep` writes the new health under the next lease.
                needs_retry = !matches!(error, Error::NotFound { .. });
            }
        }
    }
}

fn health(readiness: &Readiness) -> Health {
    if readiness.is_ready() { Health::Passing } else { Health::Failing }
}

async fn deregister(current_registration: Option<Registration>) {
    let Some(registration) = current_registration else { return };
    match tokio::time::timeout(DEREGISTER_TIMEOUT, registration.deregister()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(error = %chain(&error), "deregistration failed; the record expires with its lease")
        }
        Err(_elapsed) => tracing::warn!("deregistration timed out; the record expires with its lease"),
    }
}
