//! Services at work whose clients make, change and delete things by the control API, each time at any of the processes: FiberLB, PrismNET and
//! PlasmaVMC.
//!
//! What a client knows by a key is one of these things. Beside the clients of the registers, tenants take and give back what only one can have.

mod final_state;
mod ledger;
mod resource;
mod tenants;

use std::{
    collections::BTreeSet,
    fmt::Debug,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context as _, Result};
use rand::{RngExt as _, rngs::StdRng};
use serde_json::Value;
use tonic::{Code, Status};

use self::final_state::FinalState;
pub(super) use self::{
    final_state::Stop,
    resource::{Said, Thing, field, named, number_of, of_clients, text},
    tenants::{TENANTS, run},
};
use super::{access::is_refused, backend::STARTED_AT_MOST};
use crate::{
    faults::{
        check::{Revision, Violations},
        history::{Did, Outcome},
        load::{Shared, strong::Requests},
        verdict::Verdict,
    },
    wait::Timeout,
};

/// Times that a client changes what is there, or makes what is not, until it is neither.
const ATTEMPTS_MAX: u32 = 8;

/// The control API of one of a service's processes, by the keys that the clients' notes have for things; and what the service's records say.
pub(super) trait Api: Clone + Debug + Send + Sync + 'static {
    /// What the keys of the tenants' things begin with, the more often the more of them there are.
    const KINDS: &'static [&'static str];

    /// What the record at a path below the service's prefix says.
    fn read(path: &str, record: &Value) -> Said;

    /// What there is.
    fn get(&self, key: &str) -> impl Future<Output = Result<Option<Thing>, Status>> + Send;

    /// Makes it, if it is not there.
    fn create(&self, key: &str, value: &str) -> impl Future<Output = Result<Thing, Status>> + Send;

    /// Changes what a register stands for, at this version; 0: at any.
    fn update(
        &self,
        key: &str,
        version: u64,
        value: &str,
    ) -> impl Future<Output = Result<Thing, Status>> + Send;

    /// Deletes it at this version; returns that of the change.
    fn delete(&self, key: &str, version: u64) -> impl Future<Output = Result<u64, Status>> + Send;

    /// All things.
    async fn list(&self) -> Result<BTreeSet<Thing>, Status>;

    /// What only this service does when its clients have stopped.
    async fn finish(&self, _verdict: &mut Verdict) -> Result<()> {
        Ok(())
    }
}

/// The things, as the clients have them. Clones share what they were told.
#[derive(Clone, Debug)]
pub(super) struct ResourceWorkload<A> {
    servers: Vec<A>,
    told: Arc<Mutex<BTreeSet<Thing>>>,
    /// What each process lists in the end.
    listed: Vec<BTreeSet<Thing>>,
}

impl<A: Api> Requests for ResourceWorkload<A> {
    async fn ask(&mut self, _shared: &Shared, key: &str, did: &Did, random: &mut StdRng) -> Outcome {
        let server = self.servers[random.random_range(0..self.servers.len())].clone();
        let asked = match did {
            Did::Get => server.get(key).await.map(|found| found.map_or_else(absent, |thing| self.saw(thing))),
            Did::Put(value) => put(&server, key, value).await.map(|thing| self.done(thing)),
            Did::Swap(0, value) => server.create(key, value).await.map(|thing| self.done(thing)),
            Did::Swap(version, value) => {
                server.update(key, *version, value).await.map(|thing| self.done(thing))
            }
            Did::Delete(version) => server.delete(key, *version).await.map(Outcome::Done),
            Did::List | Did::Pair(..) | Did::SwapAll(_) => {
                Err(Status::invalid_argument("it is asked for one thing at a time"))
            }
        };
        asked.unwrap_or_else(|status| match matches!(did, Did::Get) || is_refused(&status) {
            true => Outcome::Failed(status.to_string()),
            false => Outcome::Unknown(status.to_string()),
        })
    }
}

fn absent() -> Outcome {
    Outcome::Saw(0, String::new())
}

/// Changes what is there, or makes it.
async fn put(server: &impl Api, key: &str, value: &str) -> Result<Thing, Status> {
    for _ in 0..ATTEMPTS_MAX {
        match server.update(key, 0, value).await {
            Err(status) if status.code() == Code::NotFound => {}
            answer => return answer,
        }
        match server.create(key, value).await {
            Err(status) if status.code() == Code::AlreadyExists => {}
            answer => return answer,
        }
    }
    Err(Status::aborted("others make and delete it all the time"))
}

/// Asks until there is an answer: a process may just have begun anew.
pub(super) async fn answered<T>(mut ask: impl AsyncFnMut() -> Result<T, Status>) -> Result<T, Status> {
    let patience = Timeout::new("an answer", STARTED_AT_MOST);
    loop {
        let answer = ask().await;
        let is_away = matches!(&answer, Err(status) if !is_refused(status));
        if !is_away || patience.look_again().await.is_err() {
            return answer;
        }
    }
}

/// What was made, also if an attempt without an answer has made it.
pub(super) fn is_there<T>(made: Result<T, Status>) -> Result<(), Status> {
    match made {
        Err(status) if status.code() != Code::AlreadyExists => Err(status),
        _ => Ok(()),
    }
}

impl<A: Api> ResourceWorkload<A> {
    pub(super) fn new(servers: Vec<A>) -> Self {
        Self { servers, told: Arc::default(), listed: Vec::new() }
    }

    fn told(&self) -> MutexGuard<'_, BTreeSet<Thing>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn saw(&self, thing: Thing) -> Outcome {
        let outcome = Outcome::Saw(thing.version, thing.said().to_owned());
        self.told().insert(thing);
        outcome
    }

    fn done(&self, thing: Thing) -> Outcome {
        let outcome = Outcome::Done(thing.version);
        self.told().insert(thing);
        outcome
    }

    /// Has each process list what there is, once the service has done what only it does.
    ///
    /// # Errors
    /// When a process does not answer.
    pub(super) async fn end(&mut self, verdict: &mut Verdict) -> Result<()> {
        self.servers[0].finish(verdict).await?;
        for server in &self.servers {
            let listed = answered(async || server.list().await).await;
            self.listed.push(listed.context("a process does not list what there is")?);
        }
        Ok(())
    }

    /// Holds what clients were told, and what is there, against everything that the records ever were.
    pub(super) fn judge(&self, log: &[Revision], stop: &Stop, verdict: &mut Verdict) {
        let (told, (ever, left)) = (self.told(), resource::recorded(log, A::read));
        let untrue = told.difference(&ever).map(|thing| format!("it never was what was told: {thing:?}"));
        verdict.add("answers", &format!("{} of things", told.len()), untrue.collect());
        let ending = FinalState::new(log, stop, A::read);
        let differs = self.listed.iter().flat_map(|listed| ending.check(listed));
        let words = format!("{} things, listed by each of {} processes", left.len(), self.listed.len());
        verdict.add("lists", &words, differs.collect::<Violations>());
        let (given, broken) = ledger::check(log, A::read);
        let words = format!("{given} times something was given out that only one can have");
        verdict.add("owners", &words, broken);
    }
}
