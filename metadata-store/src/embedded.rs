//! The `embedded` backend: FlareDB's engine in-process, for a single node with no database server.
//!
//! It has the same state machine and semantics as a cluster: a commit is the command that a replica would
//! apply. RocksDB's write-ahead log replaces the Raft log, and is synced before any commit in a batch is
//! acknowledged. One thread writes ([`writer`]); reads and watches access the engine directly.

mod history;
mod raw;
mod read;
mod watch;
mod writer;

use std::{fmt, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use flaredb_engine::{
    Durability, Engine, Fold, NamespaceId, NamespaceInfo, Options, Region, RegionId, ScanRange,
};
use flaredb_proto::v1::{
    CasCommit, CompactHistory, CreateNamespaceRequest, NamespaceMode, flare_request::Command,
};

pub(crate) use self::raw::RawStore;
use self::writer::Writer;
use crate::{
    Cause, Commit, Location, MetadataStore, Namespace, OpenError, Page, Record, Scan, StoreError, Token,
    Version, Watch, check, wire,
};

/// The only region: the embedded store is not sharded.
const REGION: RegionId = RegionId(1);

/// A service's metadata in a local directory. Clones share the engine.
#[derive(Clone)]
pub struct EmbeddedStore(Arc<Inner>);

struct Inner {
    namespace: Namespace,
    id: NamespaceId,
    region: Region,
    reads: read::ReadLimiter,
    writer: Writer,
}

impl fmt::Debug for EmbeddedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedStore").field("namespace", &self.0.namespace.name).finish_non_exhaustive()
    }
}

impl EmbeddedStore {
    /// Opens the store in `dir`, creating the directory if needed. Only one process can have it open.
    ///
    /// # Errors
    /// If the store is open in another process, is corrupt, belongs to another service, or was fenced by an
    /// offline copy.
    pub async fn open(
        dir: &Path,
        namespace: Namespace,
        timeout: Duration,
    ) -> Result<EmbeddedStore, OpenError> {
        let RawStore { region, reads, writer } = RawStore::open(dir, namespace, timeout).await?;
        let info = ensure_namespace(&region, &writer, namespace).await?;
        if let Some(redirect) = info.blocking_move() {
            let to = Location::from_redirect(&redirect.endpoints);
            return Err(OpenError::Moved { service: namespace.name.to_owned(), to });
        }
        Ok(EmbeddedStore(Arc::new(Inner { namespace, id: info.id, region, reads, writer })))
    }

    /// Discards revisions up to and including `up_to`, and their idempotency ids. The store compacts
    /// automatically as history grows; this method is for tests and operators.
    ///
    /// # Errors
    /// If the write fails.
    pub async fn compact(&self, up_to: Version) -> Result<(), StoreError> {
        let newest = self.0.writer.newest();
        let up_to = up_to.min(*newest.borrow());
        let compact = CompactHistory { namespace_id: self.0.id.0, revision: up_to.0, ids_revision: None };
        // Each command compacts a bounded range and returns the revision at which the next one continues.
        while self.0.writer.execute(Command::CompactHistory(compact), None).await? <= up_to {}
        Ok(())
    }

    fn scan_range(scan: &Scan, token: Option<&Token>) -> ScanRange {
        let first_bytes = scan.key_prefix().len();
        let fold = scan.delimiter.clone().map(|delimiter| Fold { first_bytes, delimiter: delimiter.into() });
        ScanRange {
            start: scan.start(token).into(),
            end: scan.end().map(Into::into),
            limit: scan.limit,
            revision: token.map(|token| token.revision.0),
            value_bytes_max: scan.value_bytes_max.unwrap_or(usize::MAX),
            fold,
            ..ScanRange::default()
        }
    }
}

fn open_region(dir: &Path) -> Result<Region, Cause> {
    std::fs::create_dir_all(dir)?;
    let options = Options { durability: Durability::Synced, ..Options::default() };
    let region = Engine::open(dir, options)?.region(REGION)?;
    region.take_newest_format()?;
    Ok(region)
}

/// Returns the service's namespace, creating it in a new store.
async fn ensure_namespace(
    region: &Region,
    writer: &Writer,
    namespace: Namespace,
) -> Result<NamespaceInfo, OpenError> {
    if region.namespace(namespace.name).is_none() {
        let create = CreateNamespaceRequest {
            name: namespace.name.to_owned(),
            mode: NamespaceMode::Strong.into(),
            key_prefix: namespace.prefix.into(),
            ..CreateNamespaceRequest::default()
        };
        writer.change_namespace(Command::CreateNamespace(create)).await?;
    }
    let problem = |problem: String| OpenError::Namespace { name: namespace.name.to_owned(), problem };
    let info = region.namespace(namespace.name).ok_or_else(|| problem("it was not created".to_owned()))?;
    if info.mode != NamespaceMode::Strong || info.key_prefix != namespace.prefix {
        let prefix = String::from_utf8_lossy(&info.key_prefix);
        return Err(problem(format!(
            "found {:?} with keys under {prefix:?}; it is not this service's",
            info.mode
        )));
    }
    Ok(info)
}

#[async_trait]
impl MetadataStore for EmbeddedStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        check::key(&self.0.namespace, key)?;
        let store = Arc::clone(&self.0);
        let owned_key = key.to_owned();
        let (found, revision) =
            self.0.reads.run(move || store.region.get(store.id, owned_key.as_bytes())).await?;
        check::min_version(at_least, Version(revision))?;
        found.map(|found| wire::record(key.as_bytes(), found.value, found.version)).transpose()
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        check::scan(&self.0.namespace, scan, token)?;
        let store = Arc::clone(&self.0);
        let range = Self::scan_range(scan, token);
        let page = self.0.reads.run(move || store.region.scan(store.id, range)).await?;
        let revision = Version(page.revision);
        let records =
            page.records.into_iter().map(|found| wire::record(&found.key, found.value, found.version));
        let next = page.next.map(|start| Token { revision, start: start.to_vec() });
        let folded = page.folded.iter().map(|folded| wire::decode_key(folded)).collect::<Result<_, _>>()?;
        Ok(Page { records: records.collect::<Result<_, _>>()?, folded, revision, next })
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        check::commit(&self.0.namespace, &commit)?;
        let Commit { compares, nothing_under, writes, idempotency_id } = commit;
        let command = CasCommit {
            namespace_id: self.0.id.0,
            compares: wire::compares(compares, nothing_under),
            writes: wire::writes(writes),
            idempotency_id: wire::id(idempotency_id.as_ref()),
            ..CasCommit::default()
        };
        self.0.writer.execute(Command::CasCommit(command), idempotency_id).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        check::prefix(&self.0.namespace, prefix)?;
        watch::open(Arc::clone(&self.0), prefix.to_owned(), from).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        Ok(self.0.region.namespace(self.0.namespace.name).map(|info| info.bytes))
    }
}
