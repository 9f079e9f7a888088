//! The backend `embedded`: FlareDB's engine in the process, for one machine without a database to run.
//!
//! Same state machine, same semantics as a cluster: a commit is the command that a replica would apply. In place of
//! the Raft log stands RocksDB's own, synced before any commit of a batch is answered. One thread writes
//! ([`writer`]); reads and watches go beside it, straight to the engine.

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

/// The only region: nothing is sharded on one machine.
const REGION: RegionId = RegionId(1);

/// A service's metadata in a folder of this machine. Clones share it.
#[derive(Clone)]
pub struct EmbeddedStore(Arc<Inner>);

struct Inner {
    namespace: Namespace,
    id: NamespaceId,
    region: Region,
    reads: read::Gate,
    writer: Writer,
}

impl fmt::Debug for EmbeddedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedStore").field("namespace", &self.0.namespace.name).finish_non_exhaustive()
    }
}

impl EmbeddedStore {
    /// Opens the store in `folder`, which is made if it is not there. One process at a time can have it open.
    ///
    /// # Errors
    /// When another process has it open, it is damaged, it is another service's, or an offline copy has closed it.
    pub async fn open(
        folder: &Path,
        namespace: Namespace,
        timeout: Duration,
    ) -> Result<EmbeddedStore, OpenError> {
        let RawStore { region, reads, writer } = RawStore::open(folder, namespace, timeout).await?;
        let info = own_namespace(&region, &writer, namespace).await?;
        if let Some(redirect) = info.away() {
            let to = Location::from_redirect(&redirect.endpoints);
            return Err(OpenError::Moved { service: namespace.name.to_owned(), to });
        }
        Ok(EmbeddedStore(Arc::new(Inner { namespace, id: info.id, region, reads, writer })))
    }

    /// Forgets revisions up to and including `up_to`, with the idempotency ids of those. The store does it by itself
    /// as history grows; this is for tests and operators.
    ///
    /// # Errors
    /// When it cannot be written.
    pub async fn compact(&self, up_to: Version) -> Result<(), StoreError> {
        let newest = self.0.writer.newest();
        let up_to = up_to.min(*newest.borrow());
        let compact = CompactHistory { namespace_id: self.0.id.0, revision: up_to.0, ids_revision: None };
        // One command frees a bounded part, and answers where the next one goes on.
        while self.0.writer.done(Command::CompactHistory(compact), None).await? <= up_to {}
        Ok(())
    }

    fn scan_range(scan: &Scan, token: Option<&Token>) -> ScanRange {
        let first_bytes = scan.beginning().len();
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

fn open(folder: &Path) -> Result<Region, Cause> {
    std::fs::create_dir_all(folder)?;
    let options = Options { durability: Durability::Synced, ..Options::default() };
    let region = Engine::open(folder, options)?.region(REGION)?;
    region.take_newest_format()?;
    Ok(region)
}

/// The service's namespace, made if the folder is new.
async fn own_namespace(region: &Region, writer: &Writer, own: Namespace) -> Result<NamespaceInfo, OpenError> {
    if region.namespace(own.name).is_none() {
        let create = CreateNamespaceRequest {
            name: own.name.to_owned(),
            mode: NamespaceMode::Strong.into(),
            key_prefix: own.prefix.into(),
            ..CreateNamespaceRequest::default()
        };
        writer.change_namespace(Command::CreateNamespace(create)).await?;
    }
    let problem = |problem: String| OpenError::Namespace { name: own.name.to_owned(), problem };
    let info = region.namespace(own.name).ok_or_else(|| problem("it was not created".to_owned()))?;
    if info.mode != NamespaceMode::Strong || info.key_prefix != own.prefix {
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
        let (store, wanted) = (Arc::clone(&self.0), key.to_owned());
        let (found, revision) =
            self.0.reads.run(move || store.region.get(store.id, wanted.as_bytes())).await?;
        check::reached(at_least, Version(revision))?;
        found.map(|found| wire::record(key.as_bytes(), found.value, found.version)).transpose()
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        check::scan(&self.0.namespace, scan, token)?;
        let (store, range) = (Arc::clone(&self.0), Self::scan_range(scan, token));
        let page = self.0.reads.run(move || store.region.scan(store.id, range)).await?;
        let revision = Version(page.revision);
        let records =
            page.records.into_iter().map(|found| wire::record(&found.key, found.value, found.version));
        let next = page.next.map(|start| Token { revision, start: start.to_vec() });
        let folded = page.folded.iter().map(|folded| wire::text(folded)).collect::<Result<_, _>>()?;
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
        self.0.writer.done(Command::CasCommit(command), idempotency_id).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        check::prefix(&self.0.namespace, prefix)?;
        watch::open(Arc::clone(&self.0), prefix.to_owned(), from).await
    }
}
