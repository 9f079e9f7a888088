//! The workload for FiberLB, PrismNET and PlasmaVMC. Clients create, update and delete resources through the
//! control API, sending each request to a random process.
//!
//! Each workload key names one resource. In addition to the register clients, tenant clients allocate and
//! release exclusive resources.

mod final_state;
mod ledger;
mod resource;
mod tenants;

use std::{collections::BTreeSet, fmt::Debug, sync::Arc};

use anyhow::{Context as _, Result};
use parking_lot::{Mutex, MutexGuard};
use rand::{RngExt as _, rngs::StdRng};
use serde_json::Value;
use tonic::{Code, Status};

use self::final_state::FinalState;
pub(super) use self::{
    final_state::WorkloadEnd,
    resource::{RecordFacts, Resource, field, hash_text, label, name_claims, to_client_log},
    tenants::{TENANTS, run},
};
use super::{backend::START_TIMEOUT, client::is_definite_failure};
use crate::{
    faults::{
        check::{Revision, Violations},
        history::{Action, Outcome},
        load::{Shared, strong::Requests},
        verdict::Verdict,
    },
    wait::Timeout,
};

/// How often a put alternates between update and create before it gives up.
const ATTEMPTS_MAX: u32 = 8;

/// Adapts one service process's control API to workload keys, and interprets the service's stored records.
pub(super) trait Api: Clone + Debug + Send + Sync + 'static {
    /// The key prefixes of the tenants' resources. Repeating a prefix increases its weight.
    const KINDS: &'static [&'static str];

    /// Interprets the record at `path`, which is relative to the service's prefix.
    fn read(path: &str, record: &Value) -> RecordFacts;

    /// Returns the resource, or `None` if it does not exist.
    fn get(&self, key: &str) -> impl Future<Output = Result<Option<Resource>, Status>> + Send;

    /// Creates the resource. Fails if it already exists.
    fn create(&self, key: &str, value: &str) -> impl Future<Output = Result<Resource, Status>> + Send;

    /// Updates a register's resource if it is at `version`, or unconditionally if `version` is 0.
    fn update(
        &self,
        key: &str,
        version: u64,
        value: &str,
    ) -> impl Future<Output = Result<Resource, Status>> + Send;

    /// Deletes the resource if it is at `version`. Returns the version of the change.
    fn delete(&self, key: &str, version: u64) -> impl Future<Output = Result<u64, Status>> + Send;

    /// Lists all resources.
    async fn list(&self) -> Result<BTreeSet<Resource>, Status>;

    /// Runs service-specific checks after the clients have stopped.
    async fn finish(&self, _verdict: &mut Verdict) -> Result<()> {
        Ok(())
    }
}

/// A workload client for a service's resources. Clones share the set of observed resources.
#[derive(Clone, Debug)]
pub(super) struct ResourceWorkload<A> {
    servers: Vec<A>,
    observed: Arc<Mutex<BTreeSet<Resource>>>,
    /// Each process's final listing.
    listings: Vec<BTreeSet<Resource>>,
}

impl<A: Api> Requests for ResourceWorkload<A> {
    async fn execute(&mut self, _shared: &Shared, key: &str, action: &Action, rng: &mut StdRng) -> Outcome {
        let server = self.servers[rng.random_range(0..self.servers.len())].clone();
        let result = match action {
            Action::Get => server
                .get(key)
                .await
                .map(|current| current.map_or_else(absent, |resource| self.observe_read(resource))),
            Action::Put(value) => put(&server, key, value).await.map(|resource| self.observe_write(resource)),
            Action::Swap(0, value) => {
                server.create(key, value).await.map(|resource| self.observe_write(resource))
            }
            Action::Swap(version, value) => {
                server.update(key, *version, value).await.map(|resource| self.observe_write(resource))
            }
            Action::Delete(version) => server.delete(key, *version).await.map(Outcome::Done),
            Action::List | Action::Pair(..) | Action::SwapAll(_) => {
                Err(Status::invalid_argument("multi-key operations are not supported"))
            }
        };
        result.unwrap_or_else(|status| match matches!(action, Action::Get) || is_definite_failure(&status) {
            true => Outcome::Failed(status.to_string()),
            false => Outcome::Unknown(status.to_string()),
        })
    }
}

fn absent() -> Outcome {
    Outcome::Observed(0, String::new())
}

/// Updates the resource, or creates it if it does not exist.
async fn put(server: &impl Api, key: &str, value: &str) -> Result<Resource, Status> {
    for _ in 0..ATTEMPTS_MAX {
        match server.update(key, 0, value).await {
            Err(status) if status.code() == Code::NotFound => {}
            result => return result,
        }
        match server.create(key, value).await {
            Err(status) if status.code() == Code::AlreadyExists => {}
            result => return result,
        }
    }
    Err(Status::aborted("too many concurrent creates and deletes"))
}

/// Retries until the result is definite, because the process may have just restarted.
pub(super) async fn retry_until_definite<T>(
    mut send: impl AsyncFnMut() -> Result<T, Status>,
) -> Result<T, Status> {
    let timeout = Timeout::new("an answer", START_TIMEOUT);
    loop {
        let result = send().await;
        let is_unavailable = matches!(&result, Err(status) if !is_definite_failure(status));
        if !is_unavailable || timeout.tick().await.is_err() {
            return result;
        }
    }
}

/// Treats `AlreadyExists` as success, because an earlier unacknowledged attempt may have created the
/// resource.
pub(super) fn ignore_already_exists<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Err(status) if status.code() != Code::AlreadyExists => Err(status),
        _ => Ok(()),
    }
}

impl<A: Api> ResourceWorkload<A> {
    pub(super) fn new(servers: Vec<A>) -> Self {
        Self { servers, observed: Arc::default(), listings: Vec::new() }
    }

    fn observed(&self) -> MutexGuard<'_, BTreeSet<Resource>> {
        self.observed.lock()
    }

    fn observe_read(&self, resource: Resource) -> Outcome {
        let outcome = Outcome::Observed(resource.version, resource.value().to_owned());
        self.observed().insert(resource);
        outcome
    }

    fn observe_write(&self, resource: Resource) -> Outcome {
        let outcome = Outcome::Done(resource.version);
        self.observed().insert(resource);
        outcome
    }

    /// Runs the service-specific checks, then records each process's listing.
    pub(super) async fn collect_listings(&mut self, verdict: &mut Verdict) -> Result<()> {
        self.servers[0].finish(verdict).await?;
        for server in &self.servers {
            let listing = retry_until_definite(async || server.list().await).await;
            self.listings.push(listing.context("cannot list the resources")?);
        }
        Ok(())
    }

    /// Checks the API responses, the final listings and resource ownership against the log.
    pub(super) fn verify(&self, log: &[Revision], stop: &WorkloadEnd, verdict: &mut Verdict) {
        let observed = self.observed();
        let (all_versions, remaining) = resource::replay_resources(log, A::read);
        let never_stored = observed
            .difference(&all_versions)
            .map(|resource| format!("returned but never stored: {resource:?}"));
        verdict.add("answers", &format!("{} resource versions", observed.len()), never_stored.collect());
        let final_state = FinalState::new(log, stop, A::read);
        let mismatches = self.listings.iter().flat_map(|listing| final_state.check(listing));
        let summary =
            format!("{} resources, listed by each of {} processes", remaining.len(), self.listings.len());
        verdict.add("lists", &summary, mismatches.collect::<Violations>());
        let (grant_count, violations) = ledger::check(log, A::read);
        let summary = format!("{grant_count} exclusive allocations");
        verdict.add("owners", &summary, violations);
    }
}
