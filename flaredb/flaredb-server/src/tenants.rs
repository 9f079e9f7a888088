//! The projects that use this node: their tokens, their budgets, and the admission of their requests.
//!
//! Tokens and budgets come from the cache that every service uses, fed from this node's own replica.

mod meter;
mod shared_store;
mod work;

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use flaredb_node::Admission;
use metadata_store::{Backend, MetadataConfig};
use parking_lot::Mutex;
use photon_projects::{DatabaseBudget, NAMESPACE, Projects};
use photon_runtime::{
    Budget, BudgetPermit, Context, Principal, TokenRefusal, TokenSource, TokensUnread, UserRef,
};
use tokio::{sync::OwnedSemaphorePermit, task::JoinSet, time::timeout};

pub(crate) use self::{
    meter::Turn,
    shared_store::read_shared_record,
    work::{Work, check_batch},
};
use self::{
    meter::{Lanes, Meter, NODE_SLOTS},
    shared_store::SharedStore,
};
use crate::{config::Config, region::Region, status::RequestError};

/// How long a request waits for its turn. Clients then have time to retry within their deadline.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);
/// Beyond this many meters, those without requests are dropped.
const IDLE_METERS_MAX: usize = 1_024;

/// The node's view of all projects.
#[derive(Debug)]
pub(crate) struct Tenants {
    pub(crate) projects: Projects,
    region: Weak<Region>,
    meters: Mutex<HashMap<String, Arc<Meter>>>,
    lanes: Lanes,
    project_watches: Budget,
    all_watches: Admission,
}

/// An open watch's place in its project's budget.
#[derive(Debug)]
pub(crate) struct ProjectWatch {
    tenants: Arc<Tenants>,
    project: String,
    _project_permit: BudgetPermit,
    _node_permit: OwnedSemaphorePermit,
}

impl Tenants {
    pub(crate) fn start(region: &Arc<Region>, config: &Config, context: &Context) -> Self {
        let region = Arc::downgrade(region);
        let projects = Projects::over(Arc::new(SharedStore(region.clone())));
        let endpoints = vec![config.node.endpoint.clone()];
        let own_cluster =
            MetadataConfig { backend: Backend::Flaredb, endpoints, ..MetadataConfig::default() };
        projects.record_uses(own_cluster, context);
        Self {
            projects,
            region,
            meters: Mutex::default(),
            lanes: Lanes::new(NODE_SLOTS),
            project_watches: Budget::default(),
            all_watches: Admission::new("watches of projects", config.storage.watches_max / 2),
        }
    }

    /// Waits for a member's turn. Operators and services, whose `project` is `None`, never wait.
    pub(crate) async fn admit(
        &self,
        project: Option<&str>,
        work: impl FnOnce() -> Work,
    ) -> Result<Turn, RequestError> {
        let Some(project) = project else { return Ok(Turn::default()) };
        let result = Box::pin(timeout(QUEUE_TIMEOUT, self.wait(project, work()))).await;
        result.map_err(|_elapsed| {
            RequestError::Throttled(self.projects.database_budget(project).units_per_second)
        })?
    }

    pub(crate) fn open_watch(self: &Arc<Self>, project: &str) -> Result<ProjectWatch, RequestError> {
        let limit = self.granted_budget(project)?.watches_max;
        let permit = self.project_watches.try_acquire(project.to_owned(), limit as usize);
        Ok(ProjectWatch {
            tenants: Arc::clone(self),
            project: project.to_owned(),
            _project_permit: permit.ok_or(RequestError::Busy { what: "watches of this project", limit })?,
            _node_permit: self.all_watches.enter_owned()?,
        })
    }

    async fn wait(&self, project: &str, work: Work) -> Result<Turn, RequestError> {
        let budget = match work.needs_grant {
            true => self.granted_budget(project)?,
            false => self.projects.database_budget(project),
        };
        self.meter(project).wait(&self.lanes, work, budget.units_per_second).await
    }

    fn granted_budget(&self, project: &str) -> Result<DatabaseBudget, RequestError> {
        let budget = self.projects.database_budget(project);
        if budget.is_granted() { Ok(budget) } else { Err(RequestError::no_budget()) }
    }

    fn meter(&self, project: &str) -> Arc<Meter> {
        let mut meters = self.meters.lock();
        if let Some(meter) = meters.get(project) {
            return Arc::clone(meter);
        }
        if meters.len() >= IDLE_METERS_MAX {
            meters.retain(|_, meter| Arc::strong_count(meter) > 1);
        }
        let meter = Arc::new(Meter::new());
        meters.insert(project.to_owned(), Arc::clone(&meter));
        meter
    }

    /// The cache never loads in a cluster without shared records, where every stored token is unknown.
    fn unknown_if_empty(&self, unread: TokensUnread) -> Result<Option<Principal>, TokensUnread> {
        let region = self.region.upgrade().ok_or(unread)?;
        let is_empty = region.hub.confirmed().is_some() && region.state.namespace(NAMESPACE.name).is_none();
        if is_empty { Ok(None) } else { Err(unread) }
    }
}

impl TokenSource for Tenants {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        self.projects.owner(sha256_hex).or_else(|unread| self.unknown_if_empty(unread))
    }

    fn scoped_owner(&self, sha256_hex: &str, project: &str) -> Result<Option<Principal>, TokensUnread> {
        self.projects.scoped_owner(sha256_hex, project).or_else(|unread| self.unknown_if_empty(unread))
    }

    fn refusal(&self, sha256_hex: &str) -> Option<TokenRefusal> {
        self.projects.refusal(sha256_hex)
    }

    fn user(&self, sha256_hex: &str) -> Option<UserRef> {
        self.projects.user(sha256_hex)
    }

    fn project_name(&self, id: &str) -> Option<String> {
        self.projects.project_name(id)
    }

    fn connections_max(&self, project_id: &str) -> Option<usize> {
        Some(self.projects.database_budget(project_id).connections_max as usize)
    }
}

impl ProjectWatch {
    /// Fails once the project's budget is withdrawn.
    pub(crate) fn check(&self) -> Result<(), RequestError> {
        self.tenants.granted_budget(&self.project).map(drop)
    }

    /// Waits for a turn to read history. A watch falls behind instead of timing out.
    pub(crate) async fn turn(&self) -> Result<Turn, RequestError> {
        self.tenants.wait(&self.project, Work::events()).await
    }
}

/// Runs a step of a member's stream in its own task. A stream is not polled while its client reads nothing,
/// and would otherwise keep slots that other projects wait for. Dropping the future cancels the task.
pub(crate) async fn run_detached<T: Send + 'static>(
    step: impl Future<Output = T> + Send + 'static,
) -> Result<T, RequestError> {
    let mut task = JoinSet::new();
    task.spawn(step);
    task.join_next().await.and_then(Result::ok).ok_or(RequestError::Indeterminate)
}
