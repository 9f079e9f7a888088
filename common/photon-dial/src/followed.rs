//! A small file that is read again when it is used, so that it can be replaced without a restart.
//!
//! This needs no task and costs nothing while the process is idle. While the file is unreadable or invalid,
//! its last valid contents stay in use.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

/// How long [`FollowedFile::current`] uses the contents without reading the file.
const AGE_MAX: Duration = Duration::from_millis(100);

static OPEN_FILES: Mutex<Vec<Weak<dyn Reload>>> = Mutex::new(Vec::new());

type Parser<T> = fn(&[u8]) -> Result<T, String>;

/// The parsed contents of a file that may be replaced.
pub struct FollowedFile<T> {
    path: PathBuf,
    parse: Parser<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    bytes: Vec<u8>,
    value: Arc<T>,
    earlier_values: Vec<Arc<T>>,
    read_at: Instant,
    has_failed: bool,
}

trait Reload: Send + Sync {
    /// Reads the file, and returns its path if that fails.
    fn path_if_unloadable(&self) -> Option<PathBuf>;
}

/// Reads every followed file of this process again, and returns those that are unreadable or invalid.
pub fn unloadable_files() -> Vec<PathBuf> {
    let files: Vec<_> = lock(&OPEN_FILES).iter().filter_map(Weak::upgrade).collect();
    files.iter().filter_map(|file| file.path_if_unloadable()).collect()
}

impl<T: Send + Sync + 'static> FollowedFile<T> {
    /// Reads a file. The errors of `parse` are logged, so they must not quote secrets.
    ///
    /// # Errors
    /// If the file is unreadable, or [`io::ErrorKind::InvalidData`] with the message of `parse`.
    pub fn open(path: &Path, parse: Parser<T>) -> io::Result<Arc<Self>> {
        let read_at = Instant::now();
        let bytes = fs::read(path)?;
        let value = Arc::new(parse(&bytes).map_err(invalid_data)?);
        let state = State { bytes, value, earlier_values: Vec::new(), read_at, has_failed: false };
        let file = Arc::new(Self { path: path.to_owned(), parse, state: Mutex::new(state) });
        let mut open_files = lock(&OPEN_FILES);
        open_files.retain(|file| file.strong_count() > 0);
        open_files.push(Arc::downgrade(&file) as _);
        Ok(file)
    }

    /// Returns the file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the contents as of at most 100 ms ago. The pointer changes only when the contents do.
    pub fn current(&self) -> Arc<T> {
        let mut state = lock(&self.state);
        if state.read_at.elapsed() > AGE_MAX {
            self.reload(&mut state);
        }
        Arc::clone(&state.value)
    }

    /// Reads the file now, and returns its contents.
    pub fn latest(&self) -> Arc<T> {
        let mut state = lock(&self.state);
        self.reload(&mut state);
        Arc::clone(&state.value)
    }

    /// Whether any version of the file that was loaded satisfies `predicate`.
    pub(crate) fn has_held(&self, predicate: impl Fn(&T) -> bool) -> bool {
        let state = lock(&self.state);
        predicate(&state.value) || state.earlier_values.iter().any(|value| predicate(value))
    }

    fn reload(&self, state: &mut State<T>) {
        state.read_at = Instant::now();
        let result = self.try_reload(state);
        if let Err(error) = &result
            && !state.has_failed
        {
            tracing::warn!(file = %self.path.display(), %error, "keeping the file's previous contents");
        }
        state.has_failed = result.is_err();
    }

    fn try_reload(&self, state: &mut State<T>) -> io::Result<()> {
        // A pipe, such as /dev/stdin, can be read only once.
        if !fs::metadata(&self.path)?.is_file() {
            return Ok(());
        }
        let bytes = fs::read(&self.path)?;
        if bytes != state.bytes {
            let value = Arc::new((self.parse)(&bytes).map_err(invalid_data)?);
            state.earlier_values.push(std::mem::replace(&mut state.value, value));
            state.bytes = bytes;
            tracing::info!(file = %self.path.display(), "loaded the changed file");
        }
        Ok(())
    }
}

impl<T: Send + Sync + 'static> Reload for FollowedFile<T> {
    fn path_if_unloadable(&self) -> Option<PathBuf> {
        let mut state = lock(&self.state);
        self.reload(&mut state);
        state.has_failed.then(|| self.path.clone())
    }
}

/// Omits the contents, which may be secret.
impl<T> fmt::Debug for FollowedFile<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("FollowedFile").field(&self.path).finish()
    }
}

/// The files of one kind that the process follows until it ends. Clients are configured with a file's
/// contents, and find the file here.
pub(crate) struct Registry<T>(Mutex<Vec<Arc<FollowedFile<T>>>>);

impl<T: Send + Sync + 'static> Registry<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    pub(crate) fn follow(&self, path: &Path, parse: Parser<T>) -> io::Result<()> {
        let mut files = lock(&self.0);
        if let Some(file) = files.iter().find(|file| file.path == path) {
            file.latest();
        } else if fs::metadata(path)?.is_file() {
            files.push(FollowedFile::open(path, parse)?);
        }
        Ok(())
    }

    pub(crate) fn find(&self, matches: impl Fn(&FollowedFile<T>) -> bool) -> Option<Arc<FollowedFile<T>>> {
        let files = lock(&self.0).clone();
        // The client may have read a version that is newer than the loaded one.
        let matches_latest = |file: &FollowedFile<T>| {
            file.latest();
            matches(file)
        };
        files.into_iter().find(|file| matches(file) || matches_latest(file))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn invalid_data(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
