//! An embedded store with its admin socket and its fence. Only the store's user and root may connect.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use flaredb_proto::v1;
use futures::StreamExt as _;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::{RwLock, RwLockReadGuard},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::protocol::{self, CommitRequest, Operation, Request, Response, ScanRequest};
use crate::{
    Cause, Commit, Compare, EmbeddedStore, MetadataStore, OpenError, Page, Record, Scan, StoreError, Token,
    Version, Watch, Write, error::error_chain, wire,
};

/// Exists in the store's directory while the store is fenced.
pub(crate) const FENCE_FILE: &str = "unfinished-restore";
const ERROR_DELAY: Duration = Duration::from_millis(100);

struct Shared {
    store: EmbeddedStore,
    dir: File,
    fence_file: PathBuf,
    /// Each of the service's operations holds a read lock, so none overlaps a restore.
    is_fenced: RwLock<bool>,
    /// Counts the fences. A watch ends when this changes.
    generation: Arc<AtomicU64>,
}

struct ServedStore {
    shared: Arc<Shared>,
    _listener: JoinSet<()>,
}

/// Serves the admin socket in the store's directory until the returned store is dropped.
pub(crate) fn serve(store: EmbeddedStore, path: &Path) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let open_error = |error: io::Error| OpenError::Folder { path: path.to_owned(), source: error.into() };
    let dir = File::open(path).map_err(open_error)?;
    let fence_file = path.join(FENCE_FILE);
    let is_fenced = RwLock::new(fence_file.try_exists().map_err(open_error)?);
    let shared = Arc::new(Shared { store, dir, fence_file, is_fenced, generation: Arc::default() });
    let mut tasks = JoinSet::new();
    match bind(&protocol::socket_path(&shared.dir)) {
        Ok((listener, owner)) => {
            tasks.spawn(listen(listener, owner, Arc::downgrade(&shared)));
        }
        // A full disk must not keep the service from starting.
        Err(error) => tracing::warn!(%error, "no admin socket: backups fail until the service restarts"),
    }
    Ok(Arc::new(ServedStore { shared, _listener: tasks }))
}

/// Returns the listener and its user. The database's lock proves that an existing socket is stale.
fn bind(path: &Path) -> io::Result<(UnixListener, u32)> {
    if path.exists() {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok((listener, fs::metadata(path)?.uid()))
}

/// Serves one connection at a time. The weak reference lets the database close as soon as it is dropped.
async fn listen(listener: UnixListener, owner: u32, shared: Weak<Shared>) {
    loop {
        let connection = async {
            let (stream, _) = listener.accept().await?;
            timeout(protocol::TIMEOUT, respond(stream, owner, &shared)).await?
        };
        if let Err(error) = connection.await {
            tracing::debug!(%error, "a connection to the admin socket failed");
            sleep(ERROR_DELAY).await;
        }
    }
}

async fn respond(mut stream: UnixStream, owner: u32, shared: &Weak<Shared>) -> io::Result<()> {
    if ![0, owner].contains(&stream.peer_cred()?.uid()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let request = protocol::receive(&mut stream).await?;
    let Some(shared) = shared.upgrade() else { return Ok(()) };
    let response = match shared.execute(request).await {
        Ok(response) => response,
        Err(error) => Response { error: Some(error_chain(&*error)), ..Response::default() },
    };
    drop(shared);
    protocol::send(&mut stream, &response).await
}

impl Shared {
    async fn execute(&self, request: Request) -> Result<Response, Cause> {
        let mut response = Response::default();
        match request.operation.ok_or("the service does not know this operation; upgrade it")? {
            Operation::Get(key) => {
                let record = self.store.get(&key, Version::ABSENT).await?;
                response.records.extend(record.map(encode_record));
            }
            Operation::Scan(ScanRequest { prefix, from, token }) => {
                let token: Option<Token> = token.map(|token| token.parse()).transpose()?;
                let page = self.store.page(&Scan { from, ..Scan::under(prefix) }, token.as_ref()).await?;
                response.records.extend(page.records.into_iter().map(encode_record));
                response.revision = page.revision.0;
                response.next = page.next.map(|token| token.to_string());
            }
            Operation::Commit(request) => {
                let commit = decode_commit(request)?;
                response.revision = self.store.commit(commit).await?.0;
            }
            Operation::SetFence(should_fence) => self.set_fence(should_fence).await?,
        }
        Ok(response)
    }

    async fn set_fence(&self, should_fence: bool) -> Result<(), Cause> {
        let mut is_fenced = self.is_fenced.write().await;
        if should_fence {
            self.generation.fetch_add(1, Ordering::SeqCst);
            File::create(&self.fence_file)?;
        } else if self.fence_file.try_exists()? {
            self.store.compact(Version(u64::MAX)).await?;
            fs::remove_file(&self.fence_file)?;
        }
        let dir = tokio::fs::File::from_std(self.dir.try_clone()?);
        dir.sync_all().await?;
        *is_fenced = should_fence;
        Ok(())
    }

    async fn admit(&self) -> Result<RwLockReadGuard<'_, bool>, StoreError> {
        let is_fenced = self.is_fenced.read().await;
        if *is_fenced { Err(fenced_error()) } else { Ok(is_fenced) }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // If this fails, the next process replaces the stale socket.
        fs::remove_file(protocol::socket_path(&self.dir)).ok();
    }
}

fn fenced_error() -> StoreError {
    StoreError::unavailable("the records are fenced until `photon restore` finishes")
}

fn encode_record(record: Record) -> v1::Record {
    v1::Record { key: record.key.into(), value: record.value, version: record.version.0 }
}

fn decode_commit(request: CommitRequest) -> Result<Commit, StoreError> {
    let mut commit = Commit::default();
    for compare in request.compares {
        commit
            .compares
            .push(Compare { key: wire::decode_key(&compare.key)?, version: Version(compare.version) });
    }
    for put in request.puts {
        commit.writes.push(Write::Put { key: wire::decode_key(&put.key)?, value: put.value });
    }
    commit.writes.extend(request.deletes.into_iter().map(|key| Write::Delete { key }));
    Ok(commit)
}

#[async_trait]
impl MetadataStore for ServedStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        let _guard = self.shared.admit().await?;
        self.shared.store.get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        let _guard = self.shared.admit().await?;
        self.shared.store.page(scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let _guard = self.shared.admit().await?;
        self.shared.store.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let _guard = self.shared.admit().await?;
        let generation = Arc::clone(&self.shared.generation);
        let initial = generation.load(Ordering::SeqCst);
        let revisions = self.shared.store.watch(prefix, from).await?;
        Ok(wire::watch(revisions.map(move |revision| {
            if generation.load(Ordering::SeqCst) == initial { revision } else { Err(fenced_error()) }
        })))
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        let _guard = self.shared.admit().await?;
        self.shared.store.size_bytes().await
    }
}
