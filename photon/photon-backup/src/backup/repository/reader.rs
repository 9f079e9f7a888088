//! Reads and checks the files of one backup.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    fmt,
    io::Write as _,
    path::Path,
    sync::Arc,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use photon_runtime::WholeFile;
use rustic_core::{
    BlobId, DataId, FileType, PackedId, TreeId,
    repofile::{Node, Tree},
};

use super::{
    Content, Indexed, Repository, Snapshot, VERSION_ATTRIBUTE,
    backend::{Backend, path_of},
    blocking, has_id,
    index::Duplicates,
    pack,
};

const PARALLEL_READS: usize = 8;
/// The number of entries, over all directories, that a reader keeps parsed.
const CACHED_ENTRIES_MAX: usize = 50_000;
const CACHED_DIRS_MAX: usize = 512;
const BUFFERED_BYTES_MAX: u64 = 64 << 20;
const LOST: &str = "its data is missing from the repository";

/// A file or directory in a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) is_dir: bool,
    pub(crate) size: u64,
    pub(crate) version: Option<String>,
}

/// A file or directory that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Empty if `path` is an index file or pack of the repository.
    pub(crate) backup: String,
    pub(crate) path: String,
    pub(crate) reason: String,
}

/// How much a check reads. Each depth includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth<'a> {
    Directories,
    /// Every chunk must be in an existing pack.
    Index,
    /// These chunks are read.
    Chunks(&'a HashSet<BlobId>),
    Data,
}

impl Depth<'_> {
    fn reads(self, id: DataId) -> bool {
        match self {
            Self::Directories | Self::Index => false,
            Self::Chunks(ids) => ids.contains(&id.into()),
            Self::Data => true,
        }
    }
}

/// The chunks that a check has read, so that backups which share them do not read them again.
pub(super) type Intact = HashSet<DataId>;

/// An open backup.
#[derive(Clone)]
pub(crate) struct Reader {
    repository: Arc<Repository>,
    backend: Arc<Backend>,
    indexed: Arc<Indexed>,
    pub(super) snapshot: Arc<Snapshot>,
    cache: Arc<Mutex<DirCache>>,
    /// Loaded when the first chunk proves to be damaged.
    duplicates: Arc<Mutex<Option<Duplicates>>>,
}

/// Parsed directories, the most recently used first.
#[derive(Default)]
struct DirCache(VecDeque<(TreeId, Arc<Tree>)>);

impl DirCache {
    fn get(&mut self, id: TreeId) -> Option<Arc<Tree>> {
        let position = self.0.iter().position(|(cached, _)| *cached == id)?;
        let (_, tree) = self.0.remove(position)?;
        self.0.push_front((id, Arc::clone(&tree)));
        Some(tree)
    }

    fn insert(&mut self, id: TreeId, tree: Arc<Tree>) {
        let mut entries = 0;
        self.0.truncate(CACHED_DIRS_MAX - 1);
        self.0.retain(|(_, tree)| {
            entries += tree.nodes.len();
            entries <= CACHED_ENTRIES_MAX
        });
        self.0.push_front((id, tree));
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader({})", self.snapshot.label.name)
    }
}

impl From<&Node> for Entry {
    fn from(node: &Node) -> Self {
        let attribute =
            node.meta.extended_attributes.iter().find(|attribute| attribute.name == VERSION_ATTRIBUTE);
        Self {
            name: node.name.clone(),
            is_dir: node.is_dir(),
            size: node.meta.size,
            version: attribute.and_then(|attribute| String::from_utf8(attribute.value.clone()?).ok()),
        }
    }
}

impl Reader {
    pub(super) fn new(
        repository: &Repository,
        backend: &Arc<Backend>,
        indexed: &Arc<Indexed>,
        snapshot: Snapshot,
    ) -> Self {
        Self {
            repository: Arc::new(repository.clone()),
            backend: Arc::clone(backend),
            indexed: Arc::clone(indexed),
            snapshot: Arc::new(snapshot),
            cache: Arc::default(),
            duplicates: Arc::default(),
        }
    }

    /// Lists a directory by name. An absent one is empty.
    pub(crate) async fn list(&self, dir: &str) -> Result<Vec<Entry>> {
        let Some(id) = self.node(dir).await?.and_then(|node| node.subtree) else {
            return Ok(Vec::new());
        };
        let tree = self.cached_tree(id).await.with_context(|| self.failure(dir))?;
        Ok(tree.nodes.iter().map(Entry::from).collect())
    }

    pub(crate) async fn entry(&self, path: &str) -> Result<Option<Entry>> {
        Ok(self.node(path).await?.as_ref().map(Entry::from))
    }

    /// Streams a file. Each chunk is verified before it is returned.
    pub(crate) fn open(&self, path: &str) -> Content {
        let reader = self.clone();
        let path = path.to_owned();
        let chunks = async move {
            let failure = reader.failure(&path);
            let ids = reader.file(&path).await?.content.unwrap_or_default();
            let reads = stream::iter(ids).map(move |id| reader.clone().chunk(id));
            anyhow::Ok(reads.buffered(PARALLEL_READS).map_err(move |error| error.context(failure.clone())))
        };
        stream::once(chunks).try_flatten().boxed()
    }

    /// Reads a file of at most 64 MiB.
    pub(crate) async fn bytes(&self, path: &str) -> Result<Bytes> {
        let size = self.file(path).await?.meta.size;
        ensure!(size <= BUFFERED_BYTES_MAX, "{path} exceeds {BUFFERED_BYTES_MAX} bytes");
        let chunks: Vec<_> = self.open(path).try_collect().await?;
        Ok(chunks.concat().into())
    }

    /// Atomically copies a file out of the backup.
    pub(crate) async fn save(&self, path: &str, destination: &Path) -> Result<()> {
        let atomic_file = WholeFile::create(destination)?;
        let mut file = atomic_file.file()?;
        let mut content = self.open(path);
        while let Some(chunk) = content.try_next().await? {
            file.write_all(&chunk)?;
        }
        Ok(atomic_file.finish()?)
    }

    /// Returns the files below `dir` whose packs are absent or truncated, without reading file data.
    pub(crate) async fn missing(&self, dir: &str) -> Result<Vec<Damage>> {
        self.check(dir, Depth::Index, &mut Intact::default()).await
    }

    pub(super) async fn check(
        &self,
        dir: &str,
        depth: Depth<'_>,
        intact: &mut Intact,
    ) -> Result<Vec<Damage>> {
        let mut damage = Vec::new();
        let mut report = |path, reason| {
            damage.push(Damage { backup: self.snapshot.label.name.clone(), path, reason });
        };
        let root = self.node(dir).await?.and_then(|node| node.subtree);
        let mut pending = Vec::from_iter(root.map(|id| (dir.trim_matches('/').to_owned(), id)));
        while let Some((dir, id)) = pending.pop() {
            let tree = match self.tree(id).await {
                Ok(tree) => tree,
                Err(error) => {
                    self.backend.ensure_working()?;
                    report(dir, format!("{error:#}"));
                    continue;
                }
            };
            let failures = self.check_chunks(&tree, depth, intact).await?;
            for node in tree.nodes {
                let path = if dir.is_empty() { node.name } else { format!("{dir}/{}", node.name) };
                if let Some(id) = node.subtree {
                    pending.push((path, id));
                } else if let Some(reason) = node.content.iter().flatten().find_map(|id| failures.get(id)) {
                    report(path, reason.clone());
                }
            }
        }
        damage.sort_by(|left, right| left.path.cmp(&right.path));
        Ok(damage)
    }

    /// Returns the reason for each bad chunk of a directory's files.
    async fn check_chunks(
        &self,
        tree: &Tree,
        depth: Depth<'_>,
        intact: &mut Intact,
    ) -> Result<HashMap<DataId, String>> {
        let mut failures = HashMap::new();
        let mut unread = Vec::new();
        for id in tree.nodes.iter().flat_map(|node| node.content.iter().flatten()) {
            if depth != Depth::Directories && self.indexed.get_index_entry(id).is_err() {
                failures.insert(*id, LOST.to_owned());
            } else if depth.reads(*id) && intact.insert(*id) {
                unread.push(*id);
            }
        }
        let reads = stream::iter(unread).map(|id| async move { (id, self.clone().chunk(id).await) });
        let mut results = reads.buffer_unordered(PARALLEL_READS);
        while let Some((id, result)) = results.next().await {
            self.backend.ensure_working()?;
            if let Err(error) = result {
                intact.remove(&id);
                failures.insert(id, format!("{error:#}"));
            }
        }
        Ok(failures)
    }

    async fn file(&self, path: &str) -> Result<Node> {
        let file = self.node(path).await?.filter(|node| node.subtree.is_none());
        file.with_context(|| format!("backup {} has no file {path}", self.snapshot.label.name))
    }

    async fn node(&self, path: &str) -> Result<Option<Node>> {
        let mut node = Node { subtree: Some(self.snapshot.tree), ..Node::default() };
        for name in path.split_terminator('/') {
            let Some(id) = node.subtree else {
                return Ok(None);
            };
            let tree = self.cached_tree(id).await.with_context(|| self.failure(path))?;
            let Ok(position) = tree.nodes.binary_search_by(|node| node.name.as_str().cmp(name)) else {
                return Ok(None);
            };
            node = tree.nodes[position].clone();
        }
        Ok(Some(node))
    }

    async fn cached_tree(&self, id: TreeId) -> Result<Arc<Tree>> {
        if let Some(tree) = self.cache.lock().get(id) {
            return Ok(tree);
        }
        let tree = Arc::new(self.tree(id).await?);
        self.cache.lock().insert(id, Arc::clone(&tree));
        Ok(tree)
    }

    async fn tree(&self, id: TreeId) -> Result<Tree> {
        let reader = self.clone();
        blocking(move || Ok(serde_json::from_slice(&reader.blob(id)?)?)).await
    }

    async fn chunk(self, id: DataId) -> Result<Bytes> {
        blocking(move || self.blob(id)).await
    }

    fn blob<T: PackedId>(&self, id: T) -> Result<Bytes> {
        let pack = self.indexed.get_index_entry(&id).ok().context(LOST)?.pack;
        let id: BlobId = id.into();
        let data = self.indexed.get_blob_cached(&id, T::TYPE);
        self.backend.ensure_working()?;
        // The MAC alone would accept another blob of this repository.
        let data = match data {
            Ok(data) if has_id(&data, &id) => Some(data),
            _ => self.any_intact_copy(id)?,
        };
        data.with_context(|| format!("{} is damaged or unreadable", path_of(FileType::Pack, &pack)))
    }

    fn any_intact_copy(&self, id: BlobId) -> Result<Option<Bytes>> {
        let mut cached = self.duplicates.lock();
        let duplicates = match &mut *cached {
            Some(duplicates) => duplicates,
            empty => empty.insert(self.repository.index(&self.backend).duplicates(&self.indexed)?),
        };
        let data = duplicates.get(&id).into_iter().flatten().find_map(|(pack_id, blob)| {
            let ciphertext = self.backend.read(FileType::Pack, pack_id, Some(pack::range_of(blob))).ok()?;
            pack::decode(&self.repository.cipher, blob, &ciphertext)
        });
        self.backend.ensure_working()?;
        Ok(data)
    }

    fn failure(&self, path: &str) -> String {
        format!("cannot read {path} from backup {}", self.snapshot.label.name)
    }
}
