//! The node's image cache: one directory per image under `images/`, whose files are either complete or
//! absent.
//!
//! As in the Nix store, a verified file has its modification time set to one second after the epoch. A file
//! with any other time was copied or modified, and is hashed again before use.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs::{self, File, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use super::{ImageError, fetch::fetch, files::run_blocking, storage::Storage, writer::digest};
use crate::metadata::records::PartRecord;

/// A requested image is protected from eviction for this long, so that the caller can start using it.
const EVICTION_GRACE: Duration = Duration::from_secs(600);

/// The parts of an image, by their names.
pub(super) type Parts = BTreeMap<String, PartRecord>;
type FetchResult = Result<(), Arc<ImageError>>;
type FetchFuture = BoxFuture<'static, FetchResult>;

#[derive(Debug)]
pub(super) struct ImageCache {
    dir: PathBuf,
    requests: Mutex<HashMap<Uuid, RecentRequest>>,
}

/// A recent request for an image.
#[derive(Debug)]
struct RecentRequest {
    requested_at: Instant,
    /// The shared download, which lives only while a caller awaits it.
    download: Option<WeakShared<FetchFuture>>,
    percent: watch::Receiver<u8>,
}

impl ImageCache {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, requests: Mutex::default() }
    }

    pub(super) fn path(&self, id: Uuid, name: &str) -> PathBuf {
        self.dir.join(id.to_string()).join(name)
    }

    /// Downloads an image's missing parts. Concurrent callers share one download.
    pub(super) async fn get(
        &self,
        id: Uuid,
        parts: &Parts,
        storage: Option<Arc<Storage>>,
        progress: &(dyn Fn(u8) + Send + Sync),
    ) -> FetchResult {
        let (mut download, mut percent) = self.join_or_start(id, parts, storage);
        loop {
            tokio::select! {
                result = &mut download => return result,
                Ok(()) = percent.changed() => {
                    let percent = *percent.borrow_and_update();
                    progress(percent);
                }
            }
        }
    }

    /// Returns the image's download in progress, or creates one.
    fn join_or_start(
        &self,
        id: Uuid,
        parts: &Parts,
        storage: Option<Arc<Storage>>,
    ) -> (Shared<FetchFuture>, watch::Receiver<u8>) {
        let mut requests = self.requests.lock();
        if let Some(request) = requests.get_mut(&id) {
            request.requested_at = Instant::now();
            if let Some(download) = request.download.as_ref().and_then(WeakShared::upgrade) {
                return (download, request.percent.clone());
            }
        }
        let (progress_sender, percent) = watch::channel(0);
        let dir = self.dir.join(id.to_string());
        let parts = parts.clone();
        let download = async move {
            let missing = missing_parts(dir.clone(), parts).await?;
            if !missing.is_empty() {
                fetch(id, &dir, &missing, storage.as_deref(), &progress_sender).await?;
            }
            Ok::<(), ImageError>(())
        };
        let download = download.map(|result| result.map_err(Arc::new)).boxed().shared();
        let request = RecentRequest {
            requested_at: Instant::now(),
            download: download.downgrade(),
            percent: percent.clone(),
        };
        requests.insert(id, request);
        (download, percent)
    }

    /// Returns the number of cached images and their total size in bytes.
    pub(super) fn usage(&self) -> (u64, u64) {
        let mut count = 0;
        let mut bytes = 0;
        // Skip unreadable entries, which were deleted concurrently.
        for image_dir in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let files = fs::read_dir(image_dir.path()).into_iter().flatten().flatten();
            bytes += files.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>();
            count += 1;
        }
        (count, bytes)
    }

    /// Deletes all images except those in `used` and those requested recently.
    pub(super) fn evict_unused(&self, used: &BTreeSet<Uuid>) -> io::Result<()> {
        for evicted in self.rename_evicted(used)? {
            fs::remove_dir_all(evicted)?;
        }
        Ok(())
    }

    /// Renames the directories to be deleted, so that a new request never sees a partly deleted image.
    fn rename_evicted(&self, used: &BTreeSet<Uuid>) -> io::Result<Vec<PathBuf>> {
        if !self.dir.try_exists()? {
            return Ok(Vec::new());
        }
        let mut requests = self.requests.lock();
        requests
            .retain(|_, request| request.requested_at.elapsed() < EVICTION_GRACE || request.is_in_flight());
        let mut evicted = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let id =
                path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<Uuid>().ok());
            match id {
                Some(id) if used.contains(&id) || requests.contains_key(&id) => {}
                Some(_) => {
                    let renamed = path.with_extension("gone");
                    fs::rename(&path, &renamed)?;
                    evicted.push(renamed);
                }
                None => evicted.push(path),
            }
        }
        Ok(evicted)
    }
}

impl RecentRequest {
    fn is_in_flight(&self) -> bool {
        self.download.as_ref().is_some_and(|download| download.upgrade().is_some())
    }
}

/// Returns the parts that are absent or corrupt.
async fn missing_parts(dir: PathBuf, parts: Parts) -> io::Result<Parts> {
    run_blocking(move || {
        let mut missing = Parts::new();
        for (name, part) in parts {
            if !is_complete(&dir.join(&name), &part)? {
                missing.insert(name, part);
            }
        }
        Ok(missing)
    })
    .await
}

fn is_complete(path: &Path, part: &PartRecord) -> io::Result<bool> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    let metadata = file.metadata()?;
    if metadata.len() != part.bytes {
        return Ok(false);
    }
    if metadata.modified()? == sealed_mtime() {
        return Ok(true);
    }
    let digest_matches = digest(&file)?.1 == part.sha256;
    if digest_matches {
        seal(&file)?;
    }
    Ok(digest_matches)
}

/// Marks a file as verified and makes it read-only.
pub(super) fn seal(file: &File) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(0o400))?;
    file.set_modified(sealed_mtime())
}

/// The modification time that marks a verified file.
fn sealed_mtime() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(text: &str, sha256: &str) -> PartRecord {
        PartRecord { bytes: text.len() as u64, sha256: sha256.to_owned() }
    }

    #[test]
    fn unsealed_file_is_verified_before_use() {
        let abc = part("abc", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        assert!(!is_complete(&path, &abc).unwrap());
        for (text, expected) in [("ab", false), ("abd", false), ("abc", true)] {
            fs::write(&path, text).unwrap();
            assert_eq!(is_complete(&path, &abc).unwrap(), expected, "{text}");
        }
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!(metadata.modified().unwrap(), sealed_mtime());
        assert_eq!(metadata.permissions().mode() & 0o777, 0o400);
        assert!(is_complete(&path, &abc).unwrap());
    }

    #[test]
    fn unused_images_are_evicted() {
        let dir = tempfile::tempdir().unwrap();
        let cache = ImageCache::new(dir.path().to_owned());
        let [used, requested, unused] = [(); 3].map(|()| Uuid::now_v7());
        for id in [used, requested, unused] {
            fs::create_dir(dir.path().join(id.to_string())).unwrap();
            fs::write(cache.path(id, "disk"), "abc").unwrap();
        }
        fs::create_dir(dir.path().join(format!("{}.gone", Uuid::now_v7()))).unwrap();
        drop(cache.join_or_start(requested, &Parts::new(), None));
        assert_eq!(cache.usage(), (4, 9));
        cache.evict_unused(&[used].into()).unwrap();
        assert_eq!(cache.usage(), (2, 6));
        let remaining: BTreeSet<_> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        let expected = [used, requested].map(|id| dir.path().join(id.to_string()));
        assert_eq!(remaining, expected.into());
    }
}
