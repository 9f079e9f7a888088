//! Copies a stopped service's records between any two stores, and retires the source.
//!
//! The copy claims the target, fills it, compares both sides, fences the source, compares again, and opens
//! the target. It uses the fences of the online migration, which the stores themselves enforce.
//!
//! # Invariants
//! - At most one of the two stores accepts writes, so a service that still runs loses none.
//! - The target opens only when it equals the fenced source. An interrupted copy can be run again.
//! - The source's records are never deleted.
//! - FlareDB and the embedded store keep versions and continue above them. ChainFire assigns new ones.

mod chainfire;
mod engine;

use std::{fmt, path::Path, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use chainfire_client::Client;
use flaredb_client::RdbClient;

use self::{chainfire::ChainFireSide, engine::EngineSide};
use super::{Digest, MigrateError, Moment, Step, digest::Leaf, lock::Lock, source::Source};
use crate::{Backend, Location, Namespace, OpenError, StoreError, open::require_store};

/// The longest wait for one operation of an embedded store.
const EMBEDDED_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a copy did not finish.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    /// The source and the target are one store.
    #[error("{0} is both the source and the target")]
    SameStore(Location),
    /// There is nothing to copy.
    #[error("{0} has no records of this service; check the source")]
    EmptySource(Location),
    /// The source is retired, or is the target of an unfinished copy.
    #[error("the source does not hold the current records: it refers to {0}")]
    StaleSource(Location),
    /// The target has records that would be overwritten.
    #[error("{target} already has records of this service; only if they are not needed, {remedy}")]
    Occupied {
        /// The target.
        target: Location,
        /// How to empty it.
        remedy: String,
    },
    /// The service is registered on these nodes.
    #[error("the service still runs on {0}; stop it on all nodes first")]
    Running(String),
    /// One of the stores holds a partial restore.
    #[error("a restore of this service is unfinished; run photon restore again first")]
    Restoring,
    /// An online migration can still be rolled back.
    #[error("an online migration is in progress; end it with photon migrate complete or rollback")]
    Migrating,
    /// The source was written to during the copy. It still serves the records.
    #[error("the records changed during the copy; stop the service on all nodes and copy again")]
    SourceChanged,
    /// The target does not hold what was written to it, and stays closed.
    #[error("the target differs from the source and stays closed; copy again")]
    Differs,
    /// An embedded store cannot be opened.
    #[error("cannot open the embedded store; check its path, and that the service is stopped")]
    Open(#[from] OpenError),
    /// An embedded store failed.
    #[error("the copy is unfinished; remove the cause and run it again")]
    Store(#[from] StoreError),
    /// A cluster failed.
    #[error("the copy is unfinished; remove the cause and run it again")]
    Cluster(#[from] MigrateError),
}

impl CopyError {
    /// Whether the state of the stores, rather than a failure, prevents the copy.
    pub fn is_conflict(&self) -> bool {
        !matches!(self, Self::Open(_) | Self::Store(_) | Self::Cluster(_))
    }
}

/// The source or target of a copy. Services are redirected to the endpoints that it names.
#[derive(Debug, Clone)]
pub struct Store {
    location: Location,
    connection: Connection,
}

#[derive(Debug, Clone)]
enum Connection {
    Embedded(Box<Path>),
    FlareDb(RdbClient),
    ChainFire(Client),
}

impl Store {
    /// The embedded store in a directory.
    pub fn embedded(dir: &Path) -> Self {
        Self { location: Location::embedded(dir), connection: Connection::Embedded(dir.into()) }
    }

    /// A FlareDB cluster.
    pub fn flaredb(client: RdbClient, endpoints: Vec<String>) -> Self {
        let location = Location { backend: Backend::Flaredb, endpoints };
        Self { location, connection: Connection::FlareDb(client) }
    }

    /// A ChainFire or etcd cluster.
    pub fn chainfire(client: Client, endpoints: Vec<String>) -> Self {
        let location = Location { backend: Backend::Chainfire, endpoints };
        Self { location, connection: Connection::ChainFire(client) }
    }

    /// The store's backend and endpoints. The endpoint of an embedded store is its directory.
    pub fn location(&self) -> &Location {
        &self.location
    }

    async fn open(&self, namespace: Namespace) -> Result<Box<dyn Side>, CopyError> {
        Ok(match &self.connection {
            Connection::Embedded(dir) => engine::embedded(dir, namespace, EMBEDDED_TIMEOUT).await?,
            Connection::FlareDb(client) => Box::new(EngineSide::new(client.clone(), namespace)),
            Connection::ChainFire(client) => {
                let keys = Source::new(client.clone(), namespace, Vec::new());
                let lock = Lock::acquire(&keys).await?;
                Box::new(ChainFireSide::new(keys, lock))
            }
        })
    }

    fn occupied_error(&self, namespace: Namespace) -> CopyError {
        let Namespace { name, prefix } = namespace;
        let gate = chainfire_proto::GATE;
        let remedy = match self.location.backend {
            Backend::Embedded => "remove the directory".to_owned(),
            Backend::Flaredb => format!("run: flaredb namespace delete {name}"),
            Backend::Chainfire => format!("run: etcdctl del {prefix}{gate}; etcdctl del --prefix {prefix}"),
        };
        CopyError::Occupied { target: self.location.clone(), remedy }
    }
}

/// Whether a store serves the records.
enum State {
    Active,
    /// The target of an unfinished copy from this location.
    Receiving(Location),
    /// Fenced, because the records were copied to this location.
    Retired(Location),
}

/// One service's records in one store, readable in every [`State`].
#[async_trait]
trait Side: Send + Sync {
    async fn state(&self) -> Result<State, CopyError>;

    async fn revision(&self) -> Result<u64, CopyError>;

    /// Returns the next records after a key, or an empty batch at the end. Reads the latest revision, so that
    /// compaction cannot break a long copy.
    async fn read(&self, after: &[u8]) -> Result<Vec<Leaf>, CopyError>;

    /// Closes the store and discards leftovers. Fails if it is active and has records.
    async fn claim(&self, source: &Location, revision: u64) -> Result<(), CopyError>;

    async fn write(&self, records: Vec<Leaf>) -> Result<(), CopyError>;

    async fn retire(&self, target: &Location) -> Result<(), CopyError>;

    async fn activate(&self, revision: u64) -> Result<(), CopyError>;

    /// Renews the store's lock, if it has one that expires, and returns when it is lost.
    async fn hold(&self) -> CopyError {
        std::future::pending().await
    }

    async fn close(self: Box<Self>) {}
}

/// The offline copy of one service's records.
pub struct OfflineCopy {
    namespace: Namespace,
    source: Store,
    target: Store,
    observe: Box<dyn Fn(Step, Moment) + Send + Sync>,
}

impl OfflineCopy {
    /// Prepares a copy without contacting either store.
    pub fn new(namespace: Namespace, source: Store, target: Store) -> Self {
        Self { namespace, source, target, observe: Box::new(|_, _| {}) }
    }

    /// Calls `observe` before and after each step.
    #[must_use]
    pub fn observed(self, observe: impl Fn(Step, Moment) + Send + Sync + 'static) -> Self {
        Self { observe: Box::new(observe), ..self }
    }

    /// Copies the records, and returns the digest of their keys and values.
    ///
    /// # Errors
    /// See [`CopyError`]. The source keeps its records in every case.
    pub async fn run(&self) -> Result<Digest, CopyError> {
        if self.source.location.is_same_store(&self.target.location) {
            return Err(CopyError::SameStore(self.source.location.clone()));
        }
        if let Connection::Embedded(dir) = &self.source.connection {
            require_store(dir)?;
        }
        let source = Box::pin(self.source.open(self.namespace)).await?;
        let result = tokio::select! {
            error = source.hold() => Err(error),
            result = Box::pin(self.run_from(source.as_ref())) => result,
        };
        source.close().await;
        result
    }

    async fn run_from(&self, source: &dyn Side) -> Result<Digest, CopyError> {
        let target = self.target.open(self.namespace).await?;
        let result = tokio::select! {
            error = target.hold() => Err(error),
            result = self.transfer(source, target.as_ref()) => result,
        };
        target.close().await;
        result
    }

    async fn transfer(&self, source: &dyn Side, target: &dyn Side) -> Result<Digest, CopyError> {
        self.check(source, target).await?;
        let mut copy_digest = self.fill(source, target).await?;
        if digest(source).await?.root() != copy_digest.root() {
            return Err(CopyError::SourceChanged);
        }
        self.step(Step::Close, source.retire(&self.target.location)).await?;
        if self.step(Step::CompareLast, digest(source)).await?.root() != copy_digest.root() {
            // A write arrived just before the fence. The source cannot change again.
            copy_digest = self.fill(source, target).await?;
        }
        let revision = source.revision().await?;
        self.step(Step::Open, target.activate(revision)).await?;
        Ok(copy_digest)
    }

    async fn check(&self, source: &dyn Side, target: &dyn Side) -> Result<(), CopyError> {
        let target_state = target.state().await?;
        let is_resumed =
            matches!(&target_state, State::Receiving(from) if from.is_same_store(&self.source.location));
        match source.state().await? {
            State::Active => {}
            State::Retired(to) if is_resumed && to.is_same_store(&self.target.location) => {}
            State::Retired(other) | State::Receiving(other) => return Err(CopyError::StaleSource(other)),
        }
        if source.read(b"").await?.is_empty() {
            return Err(CopyError::EmptySource(self.source.location.clone()));
        }
        if is_resumed || matches!(target_state, State::Retired(_)) || target.read(b"").await?.is_empty() {
            return Ok(());
        }
        Err(self.target.occupied_error(self.namespace))
    }

    /// Replaces the target's contents with the source's, and reads them back.
    async fn fill(&self, source: &dyn Side, target: &dyn Side) -> Result<Digest, CopyError> {
        let revision = source.revision().await?;
        self.step(Step::Begin, target.claim(&self.source.location, revision)).await?;
        let mut reader = Reader::default();
        while let Some(records) = reader.next(source).await? {
            if records.iter().any(|record| record.version > revision) {
                return Err(CopyError::SourceChanged);
            }
            for batch in batches(records) {
                self.step(Step::CopyPage, target.write(batch)).await?;
            }
        }
        if self.step(Step::Compare, digest(target)).await?.root() != reader.digest.root() {
            return Err(CopyError::Differs);
        }
        Ok(reader.digest)
    }

    async fn step<T>(
        &self,
        step: Step,
        work: impl Future<Output = Result<T, CopyError>>,
    ) -> Result<T, CopyError> {
        (self.observe)(step, Moment::Before);
        let output = work.await?;
        (self.observe)(step, Moment::After);
        Ok(output)
    }
}

impl fmt::Debug for OfflineCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OfflineCopy").field(&self.source.location).field(&self.target.location).finish()
    }
}

/// Reads a store page by page, and hashes keys and values.
#[derive(Default)]
struct Reader {
    last_key: Bytes,
    digest: Digest,
}

impl Reader {
    async fn next(&mut self, side: &dyn Side) -> Result<Option<Vec<Leaf>>, CopyError> {
        let records = side.read(&self.last_key).await?;
        let Some(last) = records.last() else { return Ok(None) };
        self.last_key = last.key.clone();
        for record in &records {
            self.digest.add(&Leaf { version: 0, ..record.clone() });
        }
        Ok(Some(records))
    }
}

async fn digest(side: &dyn Side) -> Result<Digest, CopyError> {
    let mut reader = Reader::default();
    while reader.next(side).await?.is_some() {}
    Ok(reader.digest)
}

/// Splits a page into writes within etcd's default limits, which are the lowest of all backends.
fn batches(records: Vec<Leaf>) -> Vec<Vec<Leaf>> {
    const RECORDS_MAX: usize = 100;
    const BYTES_MAX: usize = 1 << 20;

    let mut batches: Vec<Vec<Leaf>> = Vec::new();
    let mut batch_bytes = 0;
    for record in records {
        let bytes = record.key.len() + record.value.len();
        batch_bytes += bytes;
        match batches.last_mut() {
            Some(batch) if batch.len() < RECORDS_MAX && batch_bytes <= BYTES_MAX => batch.push(record),
            _ => {
                batches.push(vec![record]);
                batch_bytes = bytes;
            }
        }
    }
    batches
}
