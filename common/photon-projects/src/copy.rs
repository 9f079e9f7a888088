//! The copy of the projects and tokens that every service has.
//!
//! It follows the records for as long as the process runs. While the database is away, the last copy stays valid.

mod domains;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use metadata_store::{
    Backend, Cache, CacheLimits, Credentials, MetadataConfig, MetadataStore, OpenError, StoreError, Version,
    open_shared,
};
use photon_runtime::{Context, Principal, TokenSource, TokensUnread, errors::chain};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{
    DEFAULT_PROJECT, DomainGrants, NAMESPACE, Project, SYSTEM_PROJECT, credentials, editor,
    records::{self, ProjectRecord, TokenRecord},
};

/// Between two looks for the records while there are none. The first token is valid after so long.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Longest wait of a caller who asks for a project before the records were found.
const FOUND_AT_MOST: Duration = Duration::from_secs(2);
/// Projects and tokens, each with its names and numbers.
const LIMITS: CacheLimits = CacheLimits { records_max: 300_000, bytes_max: 256 << 20 };

/// The projects and tokens of the cloud, as this process knows them. Clones share the copy.
#[derive(Debug, Clone)]
pub struct Projects(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    known: watch::Sender<Known>,
    /// Notified when a caller asks for what is not known yet.
    asked: Notify,
}

#[derive(Debug, Clone)]
enum Known {
    /// There is no FlareDB, and so the first project alone, for ever.
    Alone,
    /// It is not known yet.
    Unread,
    /// Nobody has made a project or token yet.
    Nothing,
    Records(Arc<Records>),
}

#[derive(Debug)]
struct Records {
    store: Arc<dyn MetadataStore>,
    copy: Cache,
    domains: Mutex<(Version, DomainGrants)>,
}

impl Projects {
    /// Follows the records in FlareDB, also for a service on ChainFire. The embedded backend has only the default project.
    pub fn follow(config: &MetadataConfig, context: &Context) -> Self {
        if config.backend == Backend::Embedded {
            return Self::new(Known::Alone);
        }
        let (projects, stop) = (Self::new(Known::Unread), context.tasks.shutdown());
        let (finder, config, credentials) = (projects.clone(), config.clone(), credentials(context));
        context.tasks.spawn("projects", async move {
            // It ends with the process.
            let _stopped = stop.run_until_cancelled(finder.find_records(&config, &credentials)).await;
        });
        projects
    }

    /// Follows the records in a store that is open already.
    pub fn over(store: Arc<dyn MetadataStore>) -> Self {
        Self::new(Known::Records(Arc::new(Records::new(store))))
    }

    fn new(known: Known) -> Self {
        Self(Arc::new(Shared { known: watch::Sender::new(known), asked: Notify::new() }))
    }

    /// What people call a project now; its id, if that is not known.
    pub fn name(&self, id: &str) -> String {
        self.known(id).map_or_else(|| id.to_owned(), |project| project.name)
    }

    /// A project by its id, as far as it is known.
    pub fn known(&self, id: &str) -> Option<Project> {
        if id == DEFAULT_PROJECT {
            return Some(Project::default());
        }
        if id == SYSTEM_PROJECT {
            return Some(Project::system());
        }
        let Known::Records(records) = self.0.known.borrow().clone() else { return None };
        let found = records.copy.snapshot().entity::<ProjectRecord>(&records::project(id)).ok().flatten();
        found.map(|record| Project::new(id, record))
    }

    /// The project of an id or a name, as the database has it: also one that was made a moment ago.
    ///
    /// # Errors
    /// When the database does not answer.
    pub async fn find(&self, named: &str) -> Result<Option<Project>, StoreError> {
        if named == DEFAULT_PROJECT {
            return Ok(Some(Project::default()));
        }
        match self.found().await {
            Known::Records(records) => editor::find(records.store.as_ref(), named).await,
            Known::Alone | Known::Nothing => Ok(None),
            Known::Unread => Err(StoreError::unavailable(TokensUnread)),
        }
    }

    /// What is known after another look for the records.
    async fn found(&self) -> Known {
        let mut changes = self.0.known.subscribe();
        // A look that was under way already may have missed what was made just before; the one after it has not.
        for _ in 0..2 {
            if matches!(*self.0.known.borrow(), Known::Alone | Known::Records(_)) {
                break;
            }
            self.0.asked.notify_one();
            // What is known counts if nothing is found out in time.
            let _changed = timeout(FOUND_AT_MOST, changes.changed()).await;
        }
        self.0.known.borrow().clone()
    }

    /// Looks for the records until they are there.
    async fn find_records(&self, config: &MetadataConfig, credentials: &Credentials) {
        loop {
            let found = match open_shared(config, NAMESPACE, credentials.clone()).await {
                Ok(store) => Known::Records(Arc::new(Records::new(store))),
                // A FlareDB that is older than projects lets no service look for them.
                Err(OpenError::Namespace { .. } | OpenError::Store(StoreError::Denied { .. })) => {
                    Known::Nothing
                }
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "the projects of the cloud cannot be read");
                    self.0.known.borrow().clone()
                }
            };
            let is_found = matches!(found, Known::Records(_));
            self.0.known.send_replace(found);
            if is_found {
                return;
            }
            let _asked = timeout(LOOK_EVERY, self.0.asked.notified()).await;
        }
    }
}

impl Records {
    fn new(store: Arc<dyn MetadataStore>) -> Self {
        let copy = Cache::start(Arc::clone(&store), NAMESPACE.prefix, LIMITS);
        Self { store, copy, domains: Mutex::default() }
    }

    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        let copy = self.copy.snapshot();
        if copy.version() == Version::ABSENT && self.copy.staleness().fresh_at.is_none() {
            return Err(TokensUnread);
        }
        let found = copy.entity::<TokenRecord>(&records::token(sha256_hex));
        Ok(found.unwrap_or_else(unreadable).map(Principal::from))
    }
}

/// A token whose record cannot be read is good for nothing.
fn unreadable(error: StoreError) -> Option<TokenRecord> {
    tracing::warn!(error = %chain(&error), "a token is refused");
    None
}

impl TokenSource for Projects {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        match &*self.0.known.borrow() {
            Known::Alone | Known::Nothing => Ok(None),
            Known::Unread => Err(TokensUnread),
            Known::Records(records) => records.owner(sha256_hex),
        }
    }
}
