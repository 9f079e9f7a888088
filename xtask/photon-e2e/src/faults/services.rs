//! The services of this cloud as they are, with their records in the store under test. The clients of each have notes of their own, which are checked
//! like those of the store's own clients.

mod access;
mod backend;
mod balancers;
mod dns;
mod forms;
mod history_check;
mod hosts;
mod invariants;
mod nets;
mod objects;
mod program;
mod records;
mod resources;

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use metadata_store::Backend;
use tokio::task::JoinSet;

use self::{
    access::Access,
    forms::{Form, Writer},
    records::Records,
};
pub(super) use self::{backend::Home, program::Program};
use super::{
    check::watch::Watched,
    load::{
        Shared,
        strong::{self, Requests as _},
        watchers::Watcher,
    },
    verdict::Verdict,
};
use crate::{dns::Asking, wait::wait_for};

/// Of each service, for single records and for bonds.
const CLIENTS: u32 = 2;
const WATCHERS: usize = 2;
const PACE: Duration = Duration::from_millis(50);
/// Writes of each service that must be acknowledged after a fault.
const WRITES_AFTER: u64 = 5;
const PROGRESS_AT_MOST: Duration = Duration::from_secs(30);

/// All services of a run.
#[derive(Debug, Default)]
pub(super) struct Services(Vec<Service>);

/// One at work.
#[derive(Debug)]
struct Service {
    form: Form,
    home: Home,
    access: Access,
    programs: Vec<Program>,
    asking: Option<Asking>,
    shared: Arc<Shared>,
    clients: JoinSet<()>,
    watchers: JoinSet<Watched>,
}

/// Of each service, how many writes were acknowledged, and how many requests refused or not answered.
pub(super) type Totals = Vec<(&'static str, (u64, u64))>;

impl Services {
    /// Starts them all.
    ///
    /// # Errors
    /// When the store does not let one have its records, or a process does not serve.
    pub(super) async fn start(home: &Home, folder: &Path, seed: u64) -> Result<Self> {
        let mut started = Vec::new();
        for form in forms::forms() {
            let service = Service::start(home, form, folder, seed).await;
            started.push(service.with_context(|| format!("{} does not begin", form.namespace.name))?);
        }
        Ok(Self(started))
    }

    /// Each service with what its clients came to so far.
    pub(super) fn totals(&self) -> Totals {
        self.0.iter().map(|service| (service.name(), service.shared.recorder.totals())).collect()
    }

    /// The processes of services, by name.
    pub(super) fn programs(&mut self) -> impl Iterator<Item = (&'static str, &mut Program)> {
        self.0.iter_mut().flat_map(|service| {
            let name = service.name();
            service.programs.iter_mut().map(move |program| (name, program))
        })
    }

    /// Of each service that has tenants, kills the process that has lived for longest, and starts it again. The other one goes on.
    ///
    /// # Errors
    /// When it had ended by itself, or cannot be started.
    pub(super) fn lose_process(&mut self) -> Result<()> {
        for service in self.0.iter_mut().filter(|service| !service.access.wanted().is_empty()) {
            if let Some(program) = service.programs.first_mut() {
                program.lives()?;
                program.kill_9()?;
                program.run()?;
            }
            service.programs.rotate_left(1);
        }
        Ok(())
    }

    /// Waits until each service goes on.
    ///
    /// # Errors
    /// When one does not in time.
    pub(super) async fn go_on(&self) -> Result<()> {
        for service in &self.0 {
            let recorder = &service.shared.recorder;
            let wanted = recorder.totals().0 + WRITES_AFTER;
            let reached = async || (recorder.totals().0 >= wanted).then_some(());
            let went_on = wait_for("more acknowledged writes", PROGRESS_AT_MOST, reached).await;
            went_on.with_context(|| format!("{} does not go on", service.name()))?;
        }
        Ok(())
    }

    /// Ends them, and holds what each has against its notes, which are written to the folder.
    ///
    /// # Errors
    /// When a history cannot be read back.
    pub(super) async fn judge(&mut self, folder: &Path) -> Result<Vec<(&'static str, Verdict)>> {
        let mut verdicts = Vec::new();
        for mut service in std::mem::take(&mut self.0) {
            let name = service.name();
            let verdict = service.judge(folder).await;
            verdicts.push((name, verdict.with_context(|| format!("{name}: nothing can be said of it"))?));
        }
        Ok(verdicts)
    }
}

impl Service {
    async fn start(home: &Home, form: Form, folder: &Path, seed: u64) -> Result<Self> {
        let (programs, access) = Access::open(home, form, folder).await?;
        let is_embedded = home.backend == Backend::Embedded;
        let mut service = Self {
            form,
            home: home.clone(),
            // Where the process is killed as well, there are no answers for a while.
            asking: (form.writer == Writer::FlashDns && !is_embedded).then(dns::ask_always),
            access,
            programs,
            shared: Arc::new(Shared::new(Vec::new(), PACE)),
            clients: JoinSet::new(),
            watchers: JoinSet::new(),
        };
        service.start_clients(seed);
        // Nobody else can look into the store of a process.
        let watchers = if is_embedded { 0 } else { WATCHERS };
        for number in 0..watchers {
            service.watch(home.records(form).await?, number, seed);
        }
        Ok(service)
    }

    fn start_clients(&mut self, seed: u64) {
        let (shared, access) = (&self.shared, &self.access);
        for number in 0..CLIENTS {
            self.clients.spawn(strong::run(Arc::clone(shared), access.clone(), number, seed));
            if access.writes_pairs() {
                self.clients.spawn(invariants::run(Arc::clone(shared), access.clone(), number, seed));
            }
        }
        if self.form.writer == Writer::LightningStor {
            self.clients.spawn(objects::list(Arc::clone(shared), access.clone()));
        }
        let wanted = access.wanted();
        let tenants = if wanted.is_empty() { 0 } else { resources::TENANTS };
        for number in 0..tenants {
            self.clients.spawn(resources::run(Arc::clone(shared), access.clone(), wanted, number, seed));
        }
    }

    fn watch(&mut self, records: Records, number: usize, seed: u64) {
        let watcher = Watcher::new(records, number, self.form.part());
        self.watchers.spawn(watcher.run(Arc::clone(&self.shared), seed));
    }

    fn name(&self) -> &'static str {
        self.form.namespace.name
    }
}
