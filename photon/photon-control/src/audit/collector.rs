//! Reads the spools of this node's processes.
//!
//! The spools are found through the data directories in the services' configuration files. They are only read,
//! because this process may not write there under systemd; each process bounds its own.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    fs::{self, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use parking_lot::RwLock;
use photon_projects::Projects;
use photon_records::steady_clock;
use photon_runtime::audit::{Entry, Outcome, SPOOL_DIR, segment_number};
use rustix::fs::OFlags;

use super::{error_at, index::Index, record::Record};
use crate::JoinConfig;

/// More than a segment can hold.
const READ_BYTES_MAX: u64 = 16 << 20;
const SESSIONS_MAX: usize = 10_000;

/// Configuration files, each with its modification time and length.
type ConfigFiles = BTreeSet<(PathBuf, SystemTime, u64)>;

#[derive(Debug)]
pub(super) struct Collector {
    node: String,
    config_dir: PathBuf,
    spools: BTreeSet<PathBuf>,
    /// The files that `spools` was read from, or `None` before the first collection.
    config_files: Option<ConfigFiles>,
    /// How much of each segment has been read.
    offsets: HashMap<PathBuf, u64>,
    sessions: Sessions,
}

/// The entries that created the latest temporary S3 keys.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_key: HashMap<String, Entry>,
    keys: VecDeque<String>,
}

impl Collector {
    pub(super) fn new(config: &JoinConfig) -> Self {
        Self {
            node: config.name.clone(),
            config_dir: config.config_dir.clone(),
            spools: BTreeSet::from([config.state_dir().join(SPOOL_DIR)]),
            config_files: None,
            offsets: HashMap::new(),
            sessions: Sessions::default(),
        }
    }

    /// Adds the new entries to the index. One unreadable spool does not hold up the others.
    pub(super) fn collect(&mut self, index: &RwLock<Index>, projects: &Projects) -> io::Result<()> {
        let files = config_files(&self.config_dir);
        let known_files = self.config_files.replace(files.clone());
        let is_first = known_files.is_none();
        let known_files = known_files.unwrap_or_default();
        self.spools.extend(files.difference(&known_files).filter_map(|(file, ..)| configured_spool(file)));
        let now_unix_s = steady_clock::latest_unix_ms() / 1_000;
        let mut result = Ok(());
        for spool in self.spools.clone() {
            let mut names = HashMap::new();
            let read = self.read_spool(&spool, |entry, node| {
                let name = names.entry(entry.project.clone()).or_insert_with(|| {
                    projects.known(&entry.project).map(|project| project.name).unwrap_or_default()
                });
                // An entry from before this process must not start its retention period again.
                let stored_unix_s =
                    if is_first { now_unix_s.min(entry.unix_us / 1_000_000) } else { now_unix_s };
                index.write().insert(Record::new(entry, name, node, stored_unix_s));
            });
            let is_failure = |error: &io::Error| error.kind() != io::ErrorKind::NotFound;
            if let Some(error) = read.err().filter(is_failure) {
                result = Err(error_at(&spool, &error));
            }
        }
        result
    }

    fn read_spool(&mut self, spool: &Path, mut store: impl FnMut(Entry, &str)) -> io::Result<()> {
        let mut segments = Vec::new();
        for file in fs::read_dir(spool)? {
            let file = file?;
            if file.file_name().to_str().and_then(segment_number).is_some() {
                segments.push((file.path(), file.metadata()?.len()));
            }
        }
        segments.sort();
        self.offsets
            .retain(|path, _| !path.starts_with(spool) || segments.iter().any(|(name, _)| name == path));
        for (path, length) in segments {
            let offset = self.offsets.entry(path.clone()).or_default();
            if length < *offset {
                // The writer has cut back a failed write.
                *offset = 0;
            }
            if length == *offset {
                continue;
            }
            let bytes = read_from(&path, *offset)?;
            for line in bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
                *offset += line.len() as u64;
                if let Ok(mut entry) = serde_json::from_slice(line) {
                    self.sessions.attribute(&mut entry);
                    store(entry, &self.node);
                }
            }
        }
        Ok(())
    }
}

/// The file belongs to a less privileged user, so it may be a link or a pipe.
fn read_from(path: &Path, offset: u64) -> io::Result<Vec<u8>> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let mut file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    let mut bytes = Vec::new();
    file.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn config_files(config_dir: &Path) -> ConfigFiles {
    let files = fs::read_dir(config_dir).into_iter().flatten().flatten().map(|file| file.path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "toml"));
    let with_version = |file: PathBuf| {
        let metadata = fs::metadata(&file).ok()?;
        Some((file, metadata.modified().ok()?, metadata.len()))
    };
    files.filter_map(with_version).collect()
}

fn configured_spool(config_file: &Path) -> Option<PathBuf> {
    let config: toml::Table = fs::read_to_string(config_file).ok()?.parse().ok()?;
    let data_dir = config.get("data_dir").or_else(|| config.get("node")?.get("data_dir"))?;
    Some(Path::new(data_dir.as_str()?).join(SPOOL_DIR))
}

impl Sessions {
    /// Names the user behind a temporary key, with which the CLI and the console call S3.
    pub(super) fn attribute(&mut self, entry: &mut Entry) {
        if entry.action == "CreateSession" && entry.outcome == Outcome::Ok {
            let Some((_, key)) = entry.resource.rsplit_once("access_key=") else { return };
            self.keys.push_back(key.to_owned());
            self.by_key.insert(key.to_owned(), entry.clone());
            if self.keys.len() > SESSIONS_MAX {
                self.by_key.remove(&self.keys.pop_front().unwrap_or_default());
            }
        } else if let Some(session) = self.by_key.get(&entry.user).filter(|_| entry.api == "s3") {
            entry.resource = format!("{} access_key={}", entry.resource, entry.user);
            entry.user.clone_from(&session.user);
            entry.user_id.clone_from(&session.user_id);
            if session.api == "console" {
                // The key never leaves the console, and serves one browser session.
                entry.api.clone_from(&session.api);
                entry.address.clone_from(&session.address);
            }
        }
    }
}
