//! Records which node owns a data directory and which versions may open it.
//!
//! A node started on the directory of another node, cluster or service would vote twice or mix two histories.
//! The first start therefore writes an identity file (the label), and a later start with a different identity
//! is rejected before any data is opened.
//!
//! The label also records the newest [`mod@format`] that the data has had, and is updated before the data is
//! upgraded. A binary that does not support that format is rejected here too. A binary that predates formats
//! rejects the label because of its unknown fields.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use flaredb_engine::format;
use serde::{Deserialize, Serialize};

use crate::repair::files::remove_if_present;

pub(crate) const FILE: &str = "identity.json";
/// Replaces [`FILE`] if that is damaged. It is removed before the label changes, so it is never older.
const COPY: &str = "identity.copy";
/// The creator of a cluster may put this file into an empty data directory. The first start removes it.
const NEW_CLUSTER: &str = "new-cluster";
/// An upper bound on the size of an encoded label.
const LABEL_BYTES_MAX: usize = 1 << 10;

/// A node's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The service that the process runs: `flaredb` or `chainfire`.
    pub service: &'static str,
    /// The node's id inside its cluster.
    pub node_id: u64,
    /// The cluster's name.
    pub cluster: String,
}

/// The contents of the identity file. A label without `service` and `format` denotes the first format, which
/// every version can open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Label {
    node_id: u64,
    cluster: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(default = "first", skip_serializing_if = "is_first")]
    format: u32,
}

fn first() -> u32 {
    format::FIRST
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_first(format: &u32) -> bool {
    *format == format::FIRST
}

/// Proof that a data directory belongs to this node.
#[derive(Debug)]
pub struct Claim {
    dir: PathBuf,
    service: &'static str,
    is_new: bool,
    is_new_cluster: bool,
    label: Mutex<Label>,
}

/// Why a data directory cannot be claimed.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// The directory belongs to another node or cluster.
    #[error(
        "{} belongs to node {found_node} of cluster {found_cluster:?}, but the config says node {node} of cluster \
         {cluster:?}: correct node.id and cluster.id, or choose another node.data_dir",
        path.display()
    )]
    Foreign {
        /// The data directory.
        path: PathBuf,
        /// The node that owns the directory.
        found_node: u64,
        /// The cluster that owns the directory.
        found_cluster: String,
        /// The configured node ID.
        node: u64,
        /// The configured cluster name.
        cluster: String,
    },
    /// The directory holds another service's data.
    #[error("{} holds data of {found}, not of {service}: choose another node.data_dir", path.display())]
    ForeignService {
        /// The data directory.
        path: PathBuf,
        /// The service that owns the data.
        found: String,
        /// The service that tried to open it.
        service: String,
    },
    /// A newer version has written the data.
    #[error(
        "{} holds data of format {found}, and this version knows formats up to {newest}: start the version that wrote it, \
         or a newer one",
        path.display()
    )]
    Newer {
        /// The data directory.
        path: PathBuf,
        /// The format of the data.
        found: u32,
        /// The newest format that this binary supports.
        newest: u32,
    },
    /// The identity file is malformed.
    #[error("{} is not a valid identity file", path.display())]
    Unreadable {
        /// The identity file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
    /// The directory cannot be read or written.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

impl Identity {
    /// Creates the directory if necessary and claims it for this node.
    ///
    /// # Errors
    /// Fails if the directory belongs to another node, cluster or service, has a newer format or a malformed
    /// label, or cannot be accessed.
    pub fn claim(&self, dir: &Path) -> Result<Claim, ClaimError> {
        let path = dir.join(FILE);
        // Other users on this host must not be able to read the data.
        let result = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        result.map_err(|source| io_error(dir, source))?;
        let stored = self.read_label(dir)?;
        let is_new = stored.is_none();
        // A release that ignores the marker leaves it behind, and the cluster may have grown since.
        let is_new_cluster = take_new_cluster_marker(dir)? && is_new;
        let label = stored.unwrap_or_else(|| self.label());
        if is_new {
            label.write(dir).map_err(|source| io_error(&path, source))?;
        }
        // Reserves the block of the next label: a format upgrade must not stall applying on a full disk.
        let temp_path = path.with_extension("new");
        if label.format < format::NEWEST
            && !fs::metadata(&temp_path).is_ok_and(|reserved| reserved.len() > 0)
            && let Err(error) = fs::write(temp_path, [b' '; LABEL_BYTES_MAX])
        {
            tracing::warn!(%error, "no space is reserved for a format upgrade");
        }
        Ok(Claim {
            dir: dir.to_owned(),
            service: self.service,
            is_new,
            is_new_cluster,
            label: Mutex::new(label),
        })
    }

    /// Checks that the directory is unclaimed or usable by this node, without writing to it.
    pub(crate) fn verify(&self, dir: &Path) -> Result<(), ClaimError> {
        self.read_label(dir).map(drop)
    }

    /// Reads and validates the label. Returns `None` if the directory is unclaimed.
    fn read_label(&self, dir: &Path) -> Result<Option<Label>, ClaimError> {
        let path = dir.join(FILE);
        let primary = match fs::read(&path) {
            Ok(text) => self.parse_and_validate(dir, &path, &text),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !dir.join(COPY).exists() => {
                return Ok(None);
            }
            Err(source) => Err(io_error(&path, source)),
        };
        primary.or_else(|error| self.fall_back_to_copy(dir, error)).map(Some)
    }

    fn fall_back_to_copy(&self, dir: &Path, error: ClaimError) -> Result<Label, ClaimError> {
        if matches!(error, ClaimError::Newer { .. }) {
            return Err(error);
        }
        let path = dir.join(COPY);
        let text = fs::read(&path).unwrap_or_default();
        self.parse_and_validate(dir, &path, &text).or(Err(error))
    }

    fn label(&self) -> Label {
        Label {
            node_id: self.node_id,
            cluster: self.cluster.clone(),
            service: Some(self.service.to_owned()),
            format: format::FIRST,
        }
    }

    fn parse_and_validate(&self, dir: &Path, path: &Path, text: &[u8]) -> Result<Label, ClaimError> {
        let label: Label = serde_json::from_slice(text)
            .map_err(|source| ClaimError::Unreadable { path: path.to_owned(), source })?;
        if let Some(service) = label.service.as_ref().filter(|service| *service != self.service) {
            return Err(foreign_service(dir, service, self.service));
        }
        if (label.node_id, &label.cluster) != (self.node_id, &self.cluster) {
            return Err(ClaimError::Foreign {
                path: dir.to_owned(),
                found_node: label.node_id,
                found_cluster: label.cluster,
                node: self.node_id,
                cluster: self.cluster.clone(),
            });
        }
        if label.format > format::NEWEST {
            return Err(ClaimError::Newer {
                path: dir.to_owned(),
                found: label.format,
                newest: format::NEWEST,
            });
        }
        Ok(label)
    }
}

impl Claim {
    /// Whether the directory was claimed for the first time.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether the directory's creator has declared that the cluster never ran. That holds for one start.
    pub(crate) fn is_new_cluster(&self) -> bool {
        self.is_new_cluster
    }

    /// Rejects another service's data if the label is too old to name a service. `owns_state` is the state
    /// machine's judgement of the data.
    pub(crate) fn verify_service(&self, owns_state: bool) -> Result<(), ClaimError> {
        let is_labelled = self.label.lock().unwrap_or_else(PoisonError::into_inner).service.is_some();
        if is_labelled || owns_state {
            Ok(())
        } else {
            Err(foreign_service(&self.dir, "another service", self.service))
        }
    }

    /// Rewrites the label or its copy if one of them is damaged.
    pub(crate) fn repair_label(&self) {
        let label = self.label.lock().unwrap_or_else(PoisonError::into_inner);
        label.write_if_different(&self.dir.join(FILE));
        label.write_if_different(&self.dir.join(COPY));
    }

    /// Records `format` before the data is upgraded to it, so that binaries without support for it refuse to
    /// open the directory.
    pub(crate) fn record_format(&self, format: u32) -> io::Result<()> {
        let mut label = self.label.lock().unwrap_or_else(PoisonError::into_inner);
        if format <= label.format {
            return Ok(());
        }
        let new_label = Label { service: Some(self.service.to_owned()), format, ..label.clone() };
        remove_if_present(&self.dir.join(COPY))?;
        new_label.write(&self.dir)?;
        new_label.write_if_different(&self.dir.join(COPY));
        *label = new_label;
        Ok(())
    }
}

impl Label {
    /// Writes in place, which is safe because the other of the two files is intact.
    fn write_if_different(&self, path: &Path) {
        let stored = fs::read(path).ok().and_then(|text| serde_json::from_slice::<Self>(&text).ok());
        if stored.as_ref() == Some(self) {
            return;
        }
        let write = || -> io::Result<()> {
            fs::write(path, serde_json::to_vec(self)?)?;
            File::open(path)?.sync_all()
        };
        if let Err(error) = write() {
            tracing::warn!(path = %path.display(), %error, "cannot write a copy of the node's identity");
        }
    }

    fn write(&self, dir: &Path) -> io::Result<()> {
        write_durably(dir, &dir.join(FILE), &serde_json::to_vec(self)?)
    }
}

/// Removes the marker durably, and returns whether it existed.
fn take_new_cluster_marker(dir: &Path) -> Result<bool, ClaimError> {
    let path = dir.join(NEW_CLUSTER);
    if !path.exists() {
        return Ok(false);
    }
    let result = remove_if_present(&path).and_then(|existed| File::open(dir)?.sync_all().map(|()| existed));
    result.map_err(|source| io_error(&path, source))
}

fn foreign_service(dir: &Path, found: &str, service: &str) -> ClaimError {
    ClaimError::ForeignService { path: dir.to_owned(), found: found.to_owned(), service: service.to_owned() }
}

/// Replaces the file atomically, even across a power loss.
pub(crate) fn write_durably(dir: &Path, path: &Path, text: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    // Truncating first would give up reserved space.
    let mut file = File::options().write(true).create(true).truncate(false).open(&temp_path)?;
    file.write_all(text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    fs::rename(&temp_path, path)?;
    File::open(dir)?.sync_all()
}

fn io_error(path: &Path, source: io::Error) -> ClaimError {
    ClaimError::Io { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(node_id: u64, cluster: &str) -> Identity {
        Identity { service: "flaredb", node_id, cluster: cluster.to_owned() }
    }

    #[test]
    fn new_cluster_marker_counts_only_at_the_first_start() {
        let dir = tempfile::tempdir().unwrap();
        let marker = dir.path().join(NEW_CLUSTER);
        for is_first_start in [true, false] {
            fs::write(&marker, "").unwrap();

            let claim = identity(1, "photon").claim(dir.path()).unwrap();

            assert_eq!(claim.is_new_cluster(), is_first_start);
            assert!(!marker.exists());
        }
    }

    #[test]
    fn dir_is_new_only_on_first_claim() {
        let dir = tempfile::tempdir().unwrap();
        let nested = dir.path().join("not/yet/there");
        assert!(identity(1, "photon").claim(&nested).unwrap().is_new());
        assert!(!identity(1, "photon").claim(&nested).unwrap().is_new());
    }

    #[test]
    fn dir_of_another_node_cluster_or_service_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        identity(1, "photon").claim(dir.path()).unwrap();
        for other in [identity(2, "photon"), identity(1, "proton")] {
            let error = other.claim(dir.path()).unwrap_err();
            assert!(error.to_string().contains("belongs to node 1 of cluster \"photon\""), "{error}");
        }
        let chainfire = Identity { service: "chainfire", ..identity(1, "photon") };
        let error = chainfire.claim(dir.path()).unwrap_err();
        assert!(error.to_string().contains("holds data of flaredb, not of chainfire"), "{error}");
        identity(1, "photon").claim(dir.path()).unwrap();
    }

    #[test]
    fn legacy_label_is_unchanged_until_format_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let legacy_label = r#"{"node_id":1,"cluster":"photon"}"#;
        fs::write(&file, legacy_label).unwrap();
        let claim = identity(1, "photon").claim(dir.path()).unwrap();
        claim.verify_service(false).unwrap_err();
        claim.verify_service(true).unwrap();
        claim.record_format(format::FIRST).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), legacy_label);
        claim.record_format(format::NEWEST).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        let newest = format!("\"format\":{}", format::NEWEST);
        assert!(text.contains("\"service\":\"flaredb\"") && text.contains(&newest), "{text}");
        identity(1, "photon").claim(dir.path()).unwrap();
    }

    #[test]
    fn damaged_label_is_repaired_from_its_copy() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        identity(1, "photon").claim(dir.path()).unwrap().repair_label();
        let intact = fs::read(&file).unwrap();
        for offset in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[offset] ^= 2;
            fs::write(&file, damaged).unwrap();
            identity(2, "photon").claim(dir.path()).unwrap_err();
            identity(1, "photon").claim(dir.path()).unwrap().repair_label();
            assert_eq!(fs::read(&file).unwrap(), intact);
        }
    }

    #[test]
    fn newer_format_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        identity(1, "photon").claim(dir.path()).unwrap().record_format(format::NEWEST + 1).unwrap();
        let error = identity(1, "photon").claim(dir.path()).unwrap_err();
        assert!(error.to_string().contains("start the version that wrote it"), "{error}");
    }
}
