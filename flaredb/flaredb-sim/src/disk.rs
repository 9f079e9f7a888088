//! The simulated disk under a node's Raft log. A power cut loses some or all unsynced writes.
//!
//! raft-engine lists its directory through the operating system, so each file also has an empty placeholder
//! there. Creations, deletions and renames are durable immediately, because the engine follows each with a
//! directory sync that this module cannot observe.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use flaredb_raft::simulation::{SimulatedDisk, SimulatedFile};

use crate::rng::SeededRng;

/// The error message of injected failures.
pub(crate) const INJECTED_FAILURE: &str = "injected failure";

/// An in-memory disk that persists across restarts of its node.
#[derive(Debug)]
pub(crate) struct Disk {
    files: Mutex<BTreeMap<PathBuf, Arc<File>>>,
    rng: Mutex<SeededRng>,
    /// The minimum and maximum write latency, in milliseconds.
    write_ms: Mutex<(u64, u64)>,
    fail_next_sync: Arc<AtomicBool>,
}

/// One process's access to the disk, which is revoked when the process exits.
#[derive(Debug)]
pub(crate) struct Mount {
    disk: Arc<Disk>,
    unmounted: Mutex<bool>,
}

/// An in-memory file.
#[derive(Debug)]
struct File {
    content: Mutex<Content>,
    fail_next_sync: Arc<AtomicBool>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// The bytes that reads return, including unsynced writes.
    visible: Vec<u8>,
    /// The bytes that survive any power cut.
    synced: Vec<u8>,
    /// The writes since the last sync, in order, with their offsets.
    unsynced: Vec<(usize, Vec<u8>)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn copy_at(bytes: &mut Vec<u8>, offset: usize, new: &[u8]) {
    let end = offset + new.len();
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[offset..end].copy_from_slice(new);
}

/// Uses libc's `memmem`, because a search written in Rust takes about a second in an unoptimized test build.
fn is_subslice(needle: &[u8], haystack: &[u8]) -> bool {
    // SAFETY: both are valid for reads of their whole length, which is all that memmem reads.
    let position = unsafe {
        libc::memmem(haystack.as_ptr().cast(), haystack.len(), needle.as_ptr().cast(), needle.len())
    };
    !position.is_null()
}

impl Content {
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        copy_at(&mut self.visible, offset, bytes);
        self.unsynced.push((offset, bytes.to_vec()));
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        self.visible.truncate(length);
        self.synced.truncate(length);
        self.unsynced.retain_mut(|(offset, bytes)| {
            bytes.truncate(length.saturating_sub(*offset));
            !bytes.is_empty()
        });
    }

    pub(crate) fn sync(&mut self) {
        for (offset, bytes) in std::mem::take(&mut self.unsynced) {
            copy_at(&mut self.synced, offset, &bytes);
        }
    }

    /// Returns the content after a power cut that loses no writes.
    pub(crate) fn with_all_writes(mut self) -> Self {
        self.sync();
        self
    }

    /// Returns the content after a power cut that loses all unsynced writes.
    pub(crate) fn synced_only(&self) -> Self {
        Self { visible: self.synced.clone(), synced: self.synced.clone(), unsynced: Vec::new() }
    }

    /// Returns the synced content plus a random prefix of the unsynced writes, the last of which may be torn.
    pub(crate) fn after_power_cut(&self, rng: &mut SeededRng) -> Self {
        let mut surviving_bytes = self.synced.clone();
        let complete_writes = rng.index(self.unsynced.len() + 1);
        for (index, (offset, bytes)) in self.unsynced.iter().enumerate() {
            let length = match index.cmp(&complete_writes) {
                std::cmp::Ordering::Less => bytes.len(),
                std::cmp::Ordering::Equal => rng.index(bytes.len() + 1),
                std::cmp::Ordering::Greater => break,
            };
            copy_at(&mut surviving_bytes, *offset, &bytes[..length]);
        }
        Self { visible: surviving_bytes.clone(), synced: surviving_bytes, unsynced: Vec::new() }
    }
}

impl Disk {
    pub(crate) fn new(rng: SeededRng) -> Arc<Self> {
        Arc::new(Self {
            files: Mutex::default(),
            rng: Mutex::new(rng),
            write_ms: Mutex::new((0, 4)),
            fail_next_sync: Arc::default(),
        })
    }

    /// Creates a disk with the given files. Their directory must exist.
    pub(crate) fn with_files(
        files: impl IntoIterator<Item = (PathBuf, Content)>,
        rng: SeededRng,
    ) -> io::Result<Arc<Self>> {
        let disk = Self::new(rng);
        for (path, content) in files {
            fs::File::create(&path)?;
            let file = disk.file(content);
            lock(&disk.files).insert(path, file);
        }
        Ok(disk)
    }

    fn file(&self, content: Content) -> Arc<File> {
        Arc::new(File { content: Mutex::new(content), fail_next_sync: Arc::clone(&self.fail_next_sync) })
    }

    pub(crate) fn set_fail_next_sync(&self, fail_next_sync: bool) {
        self.fail_next_sync.store(fail_next_sync, Ordering::Relaxed);
    }

    pub(crate) fn next_sync_fails(&self) -> bool {
        self.fail_next_sync.load(Ordering::Relaxed)
    }

    /// Gives each write a random latency of up to `write_ms_max`.
    pub(crate) fn set_write_ms_max(&self, write_ms_max: u64) {
        *lock(&self.write_ms) = (0, write_ms_max);
    }

    /// Gives every write a fixed latency of `sync_ms`.
    pub(crate) fn set_sync_ms(&self, sync_ms: u64) {
        *lock(&self.write_ms) = (sync_ms, sync_ms);
    }

    pub(crate) fn mount(self: &Arc<Self>) -> Arc<Mount> {
        Arc::new(Mount { disk: Arc::clone(self), unmounted: Mutex::new(false) })
    }

    /// True if `bytes` occur in the synced content of any file, and so would survive any power cut.
    pub(crate) fn has_synced(&self, bytes: &[u8]) -> bool {
        // Search the newest files first, because the bytes were written recently.
        lock(&self.files).values().rev().any(|file| is_subslice(bytes, &lock(&file.content).synced))
    }

    /// Overwrites up to one sector of a file, after a power cut. Half of all damage is near the end of the
    /// log.
    pub(crate) fn damage(&self) {
        let mut rng = lock(&self.rng);
        let files = lock(&self.files);
        let is_at_tail = rng.permille(500);
        let file = match is_at_tail {
            true => files.iter().rfind(|(path, _)| path.extension().is_some_and(|kind| kind == "raftlog")),
            false => files.iter().nth(rng.index(files.len().max(1))),
        };
        let Some((_, file)) = file else { return };
        let mut content = lock(&file.content);
        let length = content.visible.len();
        let end = if is_at_tail { length } else { rng.index(length + 1) };
        let start = end.saturating_sub(1 + rng.index(512));
        let fill = if rng.permille(500) { 0 } else { 0xa5 };
        content.write(start, &vec![fill; end - start]);
        content.sync();
    }

    /// Removes all files, simulating a disk replacement.
    pub(crate) fn wipe(&self) {
        lock(&self.files).clear();
    }

    /// Simulates a power cut: unsynced writes may be lost, and existing file handles no longer affect the
    /// disk.
    pub(crate) fn cut_power(&self) {
        let mut rng = lock(&self.rng);
        self.replace(|content| content.after_power_cut(&mut rng));
    }

    /// Simulates a process exit: unsynced writes remain in the page cache.
    pub(crate) fn end_process(&self) {
        self.replace(Content::clone);
    }

    fn replace(&self, mut surviving_content: impl FnMut(&Content) -> Content) {
        for file in lock(&self.files).values_mut() {
            let content = surviving_content(&lock(&file.content));
            *file = self.file(content);
        }
    }
}

impl Mount {
    /// Revokes the disk access of a process that has exited.
    pub(crate) fn unmount(&self) {
        *lock(&self.unmounted) = true;
    }

    fn files(&self) -> io::Result<MutexGuard<'_, BTreeMap<PathBuf, Arc<File>>>> {
        match *lock(&self.unmounted) {
            true => Err(io::Error::other("the disk is unmounted")),
            false => Ok(lock(&self.disk.files)),
        }
    }
}

impl SimulatedDisk for Mount {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn SimulatedFile>> {
        let mut files = self.files()?;
        fs::File::create(path)?;
        let file = self.disk.file(Content::default());
        files.insert(path.to_owned(), Arc::clone(&file));
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn SimulatedFile>> {
        let file = self.files()?.get(path).map(Arc::clone);
        file.map_or_else(|| Err(io::ErrorKind::NotFound.into()), |file| Ok(file as Arc<dyn SimulatedFile>))
    }

    fn delete(&self, path: &Path) -> io::Result<()> {
        self.files()?.remove(path).ok_or(io::ErrorKind::NotFound)?;
        fs::remove_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files()?;
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        fs::rename(from, to)
    }

    fn write_delay(&self) -> Duration {
        let (shortest, longest) = *lock(&self.disk.write_ms);
        Duration::from_millis(lock(&self.disk.rng).between(shortest, longest))
    }
}

impl SimulatedFile for File {
    fn read_at(&self, offset: usize, bytes: &mut [u8]) -> io::Result<usize> {
        let content = lock(&self.content);
        let available = content.visible.get(offset..).unwrap_or_default();
        let length = available.len().min(bytes.len());
        bytes[..length].copy_from_slice(&available[..length]);
        Ok(length)
    }

    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        lock(&self.content).write(offset, bytes);
        Ok(())
    }

    fn truncate(&self, length: usize) -> io::Result<()> {
        lock(&self.content).truncate(length);
        Ok(())
    }

    fn size(&self) -> io::Result<usize> {
        Ok(lock(&self.content).visible.len())
    }

    fn sync(&self) -> io::Result<()> {
        if self.fail_next_sync.swap(false, Ordering::Relaxed) {
            // After a failed sync, the kernel marks the dirty pages clean, so they are never written. The
            // first write is torn.
            let mut content = lock(&self.content);
            if let Some((offset, bytes)) = std::mem::take(&mut content.unsynced).first() {
                copy_at(&mut content.synced, *offset, &bytes[..bytes.len() / 2]);
            }
            return Err(io::Error::other(INJECTED_FAILURE));
        }
        lock(&self.content).sync();
        Ok(())
    }
}
