//! Whose data a data folder holds, and which versions may open it.
//!
//! A node that starts on another node's folder, or on a folder of another cluster or service, would vote twice or mix
//! two histories. So the first start writes into the folder whose it is, and every later start of somebody else is
//! refused before anything of the data is opened.
//!
//! The file also says the newest [`mod@format`] that the data has had, from before the data has it. A version that does not
//! know the format is refused here as well; one from before there were formats does not know the file's fields and refuses
//! it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use flaredb_engine::format;
use serde::{Deserialize, Serialize};

use crate::repair::remove_if_present;

pub(crate) const FILE: &str = "identity.json";
/// Replaces [`FILE`] if that is damaged. It is removed before the label changes, so it is never older.
const COPY: &str = "identity.copy";
/// More than any label takes.
const LABEL_BYTES: usize = 1 << 10;

/// Who the node is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// What its process serves: `flaredb`, `chainfire`.
    pub service: &'static str,
    /// The node's id inside its cluster.
    pub node_id: u64,
    /// The cluster's name.
    pub cluster: String,
}

/// What the file holds. Without service and format it is one of the first format's, and any version opens it.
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

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands over a reference")]
fn is_first(format: &u32) -> bool {
    *format == format::FIRST
}

/// A data folder that is this node's.
#[derive(Debug)]
pub struct Claim {
    folder: PathBuf,
    service: &'static str,
    is_new: bool,
    label: Mutex<Label>,
}

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// The folder belongs to another node, or to another cluster.
    #[error(
        "{} belongs to node {found_node} of cluster {found_cluster:?}, but the config says node {node} of cluster \
         {cluster:?}: correct node.id and cluster.id, or choose another node.data_dir",
        path.display()
    )]
    Foreign {
        /// The folder.
        path: PathBuf,
        /// The node that the folder belongs to.
        found_node: u64,
        /// The cluster that the folder belongs to.
        found_cluster: String,
        /// The node of the config.
        node: u64,
        /// The cluster of the config.
        cluster: String,
    },
    /// The folder holds what another service stores.
    #[error("{} holds data of {found}, not of {service}: choose another node.data_dir", path.display())]
    ForeignService {
        /// The folder.
        path: PathBuf,
        /// Whose data it is.
        found: String,
        /// Who wants to use it.
        service: String,
    },
    /// A newer version has written the data.
    #[error(
        "{} holds data of format {found}, and this version knows formats up to {newest}: start the version that wrote it, \
         or a newer one",
        path.display()
    )]
    Newer {
        /// The folder.
        path: PathBuf,
        /// The format of the data.
        found: u32,
        /// The newest one known here.
        newest: u32,
    },
    /// The folder's identity file is not one.
    #[error("{} does not say whose data this is", path.display())]
    Unreadable {
        /// The identity file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
    /// The folder cannot be read or written.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
}

impl Identity {
    /// Makes the folder if need be, and claims it for this node.
    ///
    /// # Errors
    /// [`ClaimError`], also for a folder that is somebody else's.
    pub fn claim(&self, folder: &Path) -> Result<Claim, ClaimError> {
        let path = folder.join(FILE);
        // What is in it is for nobody else on this machine.
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
        made.map_err(|source| io_error(folder, source))?;
        let (label, is_new) = match fs::read(&path) {
            Ok(text) => (
                self.check(folder, &path, &text).or_else(|error| self.fall_back_to_copy(folder, error))?,
                false,
            ),
            Err(source) if folder.join(COPY).exists() => {
                (self.fall_back_to_copy(folder, io_error(&path, source))?, false)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => (self.label(), true),
            Err(source) => return Err(io_error(&path, source)),
        };
        if is_new {
            label.write(folder).map_err(|source| io_error(&path, source))?;
        }
        // Reserves the block of the next label: a format upgrade must not stall applying on a full disk.
        let next = path.with_extension("new");
        if label.format < format::NEWEST
            && !fs::metadata(&next).is_ok_and(|reserved| reserved.len() > 0)
            && let Err(error) = fs::write(next, [b' '; LABEL_BYTES])
        {
            tracing::warn!(%error, "no space is reserved for a format upgrade");
        }
        Ok(Claim { folder: folder.to_owned(), service: self.service, is_new, label: Mutex::new(label) })
    }

    fn fall_back_to_copy(&self, dir: &Path, error: ClaimError) -> Result<Label, ClaimError> {
        if matches!(error, ClaimError::Newer { .. }) {
            return Err(error);
        }
        let path = dir.join(COPY);
        let text = fs::read(&path).unwrap_or_default();
        self.check(dir, &path, &text).or(Err(error))
    }

    fn label(&self) -> Label {
        Label {
            node_id: self.node_id,
            cluster: self.cluster.clone(),
            service: Some(self.service.to_owned()),
            format: format::FIRST,
        }
    }

    fn check(&self, folder: &Path, path: &Path, text: &[u8]) -> Result<Label, ClaimError> {
        let found: Label = serde_json::from_slice(text)
            .map_err(|source| ClaimError::Unreadable { path: path.to_owned(), source })?;
        if let Some(service) = found.service.as_ref().filter(|service| *service != self.service) {
            return Err(foreign_service(folder, service, self.service));
        }
        if (found.node_id, &found.cluster) != (self.node_id, &self.cluster) {
            return Err(ClaimError::Foreign {
                path: folder.to_owned(),
                found_node: found.node_id,
                found_cluster: found.cluster,
                node: self.node_id,
                cluster: self.cluster.clone(),
            });
        }
        if found.format > format::NEWEST {
            return Err(ClaimError::Newer {
                path: folder.to_owned(),
                found: found.format,
                newest: format::NEWEST,
            });
        }
        Ok(found)
    }
}

impl Claim {
    /// Whether nothing was in the folder before.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Refuses data that a version which wrote no service into the folder has stored for another one.
    ///
    /// # Errors
    /// [`ClaimError::ForeignService`] if `is_ours` does not hold.
    pub(crate) fn recognise(&self, is_ours: bool) -> Result<(), ClaimError> {
        let is_labelled = self.label.lock().unwrap_or_else(PoisonError::into_inner).service.is_some();
        if is_labelled || is_ours {
            Ok(())
        } else {
            Err(foreign_service(&self.folder, "another service", self.service))
        }
    }

    /// Rewrites the label or its copy if one of them is damaged.
    pub(crate) fn repair_label(&self) {
        let label = self.label.lock().unwrap_or_else(PoisonError::into_inner);
        label.write_if_different(&self.folder.join(FILE));
        label.write_if_different(&self.folder.join(COPY));
    }

    /// Notes that the data is about to have a format, so that no version opens it that does not know that.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn reach(&self, format: u32) -> io::Result<()> {
        let mut label = self.label.lock().unwrap_or_else(PoisonError::into_inner);
        if format <= label.format {
            return Ok(());
        }
        let new = Label { service: Some(self.service.to_owned()), format, ..label.clone() };
        remove_if_present(&self.folder.join(COPY))?;
        new.write(&self.folder)?;
        new.write_if_different(&self.folder.join(COPY));
        *label = new;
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

    fn write(&self, folder: &Path) -> io::Result<()> {
        write_durably(folder, &folder.join(FILE), &serde_json::to_vec(self)?)
    }
}

fn foreign_service(folder: &Path, found: &str, service: &str) -> ClaimError {
    ClaimError::ForeignService {
        path: folder.to_owned(),
        found: found.to_owned(),
        service: service.to_owned(),
    }
}

/// Whole or not at all, also when the power goes.
pub(crate) fn write_durably(folder: &Path, path: &Path, text: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    // Truncating first would give up reserved space.
    let mut file = File::options().write(true).create(true).truncate(false).open(&new)?;
    file.write_all(text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(folder)?.sync_all()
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
    fn a_folder_is_claimed_once_and_recognised_afterwards() {
        let folder = tempfile::tempdir().unwrap();
        let nested = folder.path().join("not/yet/there");
        assert!(identity(1, "photon").claim(&nested).unwrap().is_new());
        assert!(!identity(1, "photon").claim(&nested).unwrap().is_new());
    }

    #[test]
    fn a_folder_of_another_node_cluster_or_service_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        identity(1, "photon").claim(folder.path()).unwrap();
        for other in [identity(2, "photon"), identity(1, "proton")] {
            let error = other.claim(folder.path()).unwrap_err();
            assert!(error.to_string().contains("belongs to node 1 of cluster \"photon\""), "{error}");
        }
        let chainfire = Identity { service: "chainfire", ..identity(1, "photon") };
        let error = chainfire.claim(folder.path()).unwrap_err();
        assert!(error.to_string().contains("holds data of flaredb, not of chainfire"), "{error}");
        identity(1, "photon").claim(folder.path()).unwrap();
    }

    #[test]
    fn a_folder_without_a_service_stays_as_it_is_until_its_data_has_another_format() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let released = r#"{"node_id":1,"cluster":"photon"}"#;
        fs::write(&file, released).unwrap();
        let claim = identity(1, "photon").claim(folder.path()).unwrap();
        claim.recognise(false).unwrap_err();
        claim.recognise(true).unwrap();
        claim.reach(format::FIRST).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), released);
        claim.reach(format::NEWEST).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains("\"service\":\"flaredb\"") && text.contains("\"format\":3"), "{text}");
        identity(1, "photon").claim(folder.path()).unwrap();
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
    fn data_of_a_newer_version_is_not_opened() {
        let folder = tempfile::tempdir().unwrap();
        identity(1, "photon").claim(folder.path()).unwrap().reach(format::NEWEST + 1).unwrap();
        let error = identity(1, "photon").claim(folder.path()).unwrap_err();
        assert!(error.to_string().contains("start the version that wrote it"), "{error}");
    }
}
