//! Runs the real cloud services with their metadata in the store under test. Each service's clients record
//! their own history, which is checked like that of the store's direct clients.

mod backend;
mod balancers;
mod client;
mod dns;
mod history_check;
mod hosts;
mod invariants;
mod nets;
mod objects;
mod program;
mod records;
mod resources;
mod schemas;

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use metadata_store::Backend;
use tokio::task::JoinSet;

pub(super) use self::{backend::MetadataBackend, program::Program};
use self::{
    client::ServiceClient,
    records::ServiceStore,
    schemas::{ServiceKind, ServiceSchema},
};
use super::{
    check::watch::WatchHistory,
    load::{
        Shared,
        strong::{self, Requests as _},
        watchers::Watcher,
    },
    verdict::Verdict,
};
use crate::{dns::QueryLoop, wait::wait_for};

/// The number of register clients per service, and of cross-record clients where those apply.
const CLIENTS: u32 = 2;
const WATCHERS: usize = 2;
const PACE: Duration = Duration::from_millis(50);
/// The number of writes that each service must acknowledge after a fault.
const RECOVERY_WRITES: u64 = 5;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// All services of a run.
#[derive(Debug, Default)]
pub(super) struct Services(Vec<Service>);

/// A running service and its clients.
#[derive(Debug)]
struct Service {
    schema: ServiceSchema,
    metadata: MetadataBackend,
    access: ServiceClient,
    programs: Vec<Program>,
    dns_queries: Option<QueryLoop>,
    shared: Arc<Shared>,
    clients: JoinSet<()>,
    watchers: JoinSet<WatchHistory>,
}

/// Each service's name, with its numbers of acknowledged writes and failed requests.
pub(super) type Totals = Vec<(&'static str, (u64, u64))>;

impl Services {
    /// Starts all services and their clients.
    pub(super) async fn start(metadata: &MetadataBackend, dir: &Path, seed: u64) -> Result<Self> {
        let mut services = Vec::new();
        for schema in schemas::schemas() {
            let service = Service::start(metadata, schema, dir, seed).await;
            services.push(service.with_context(|| format!("cannot start {}", schema.namespace.name))?);
        }
        Ok(Self(services))
    }

    pub(super) fn totals(&self) -> Totals {
        self.0.iter().map(|service| (service.name(), service.shared.recorder.totals())).collect()
    }

    /// All service processes, each with its service's name.
    pub(super) fn programs(&mut self) -> impl Iterator<Item = (&'static str, &mut Program)> {
        self.0.iter_mut().flat_map(|service| {
            let name = service.name();
            service.programs.iter_mut().map(move |program| (name, program))
        })
    }

    /// Kills and restarts the oldest process of each service that has tenant clients. The other process keeps
    /// serving.
    pub(super) fn crash_oldest_processes(&mut self) -> Result<()> {
        for service in self.0.iter_mut().filter(|service| !service.access.tenant_kinds().is_empty()) {
            if let Some(program) = service.programs.first_mut() {
                program.ensure_running()?;
                program.kill_9()?;
                program.restart()?;
            }
            service.programs.rotate_left(1);
        }
        Ok(())
    }

    /// Waits until each service has acknowledged more writes.
    pub(super) async fn wait_for_progress(&self) -> Result<()> {
        for service in &self.0 {
            let recorder = &service.shared.recorder;
            let target = recorder.totals().0 + RECOVERY_WRITES;
            let has_progressed = async || (recorder.totals().0 >= target).then_some(());
            let result = wait_for("more acknowledged writes", PROGRESS_TIMEOUT, has_progressed).await;
            result.with_context(|| format!("{} makes no progress", service.name()))?;
        }
        Ok(())
    }

    /// Stops the services and checks each one's history, which is also saved in `dir`.
    pub(super) async fn verify(&mut self, dir: &Path) -> Vec<(&'static str, Result<Verdict>)> {
        let mut verdicts = Vec::new();
        for mut service in std::mem::take(&mut self.0) {
            verdicts.push((service.name(), service.verify(dir).await));
        }
        verdicts
    }
}

impl Service {
    async fn start(metadata: &MetadataBackend, schema: ServiceSchema, dir: &Path, seed: u64) -> Result<Self> {
        let (programs, access) = ServiceClient::open(metadata, schema, dir).await?;
        let is_embedded = metadata.backend == Backend::Embedded;
        let mut service = Self {
            schema,
            metadata: metadata.clone(),
            // With the embedded store the faults kill FlashDNS itself, so some queries would fail.
            dns_queries: (schema.kind == ServiceKind::FlashDns && !is_embedded).then(dns::start_soa_queries),
            access,
            programs,
            shared: Arc::new(Shared::new(Vec::new(), PACE)),
            clients: JoinSet::new(),
            watchers: JoinSet::new(),
        };
        service.start_clients(seed);
        // An embedded store cannot be watched from outside its process.
        let watchers = if is_embedded { 0 } else { WATCHERS };
        for number in 0..watchers {
            service.watch(metadata.records(schema).await?, number, seed);
        }
        Ok(service)
    }

    fn start_clients(&mut self, seed: u64) {
        let shared = &self.shared;
        let access = &self.access;
        for number in 0..CLIENTS {
            self.clients.spawn(strong::run(Arc::clone(shared), access.clone(), number, seed));
            if access.writes_pairs() {
                self.clients.spawn(invariants::run(Arc::clone(shared), access.clone(), number, seed));
            }
        }
        if self.schema.kind == ServiceKind::LightningStor {
            self.clients.spawn(objects::list(Arc::clone(shared), access.clone()));
        }
        let kinds = access.tenant_kinds();
        let tenants = if kinds.is_empty() { 0 } else { resources::TENANTS };
        for number in 0..tenants {
            self.clients.spawn(resources::run(Arc::clone(shared), access.clone(), kinds, number, seed));
        }
    }

    fn watch(&mut self, records: ServiceStore, number: usize, seed: u64) {
        let watcher = Watcher::new(records, number, self.schema.watch_prefix());
        self.watchers.spawn(watcher.run(Arc::clone(&self.shared), seed));
    }

    fn name(&self) -> &'static str {
        self.schema.namespace.name
    }
}
