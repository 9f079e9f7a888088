//! Opens the configured directories as disks.
//!
//! A directory that is missing, or on the file system of `/` or of another disk, is probably an unmounted or
//! mistyped drive. Nothing is written to it, unless it is already a disk.

use std::{
    cmp::Reverse,
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use futures::future::try_join_all;
use lightningstor_extents::{Disk, DiskId, OpenError, Options};
use photon_runtime::{StartError, errors::chain};
use tokio::task::spawn_blocking;

use crate::{
    config::{AcceptedFolders, Config},
    storage::disks::LocalDisk,
};

/// The subdirectory that holds a disk's files.
const EXTENTS: &str = "extents";

/// This process's directories.
#[derive(Debug, Clone, Default)]
pub(crate) struct Folders {
    pub(crate) opened: Vec<Folder>,
    /// The errors of the disks that could not be opened.
    pub(crate) errors: Vec<String>,
    /// The directories that were left untouched.
    pub(crate) refused: Vec<(PathBuf, Objection)>,
}

/// A directory with a disk.
#[derive(Debug, Clone)]
pub(crate) struct Folder {
    pub(crate) disk: LocalDisk,
    pub(crate) path: PathBuf,
    /// The lowest ID of the disks on its file system.
    pub(crate) device: DiskId,
    pub(crate) objection: Option<Objection>,
}

/// Why a directory must not become a new disk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("disks.accept is \"none\"")]
    Disabled,
    #[error("it does not exist")]
    Missing,
    #[error("it is on the file system of /")]
    OnRoot,
    #[error("it is on the file system of {}", .0.display())]
    Beside(PathBuf),
}

impl Folder {
    /// Why the disk cannot join the cluster. One with data always can.
    pub(crate) fn objection_to_join(&self) -> Option<&Objection> {
        self.objection.as_ref().filter(|_| self.disk.disk().blocks(None, 1).is_empty())
    }
}

/// What a directory is before it is opened.
#[derive(Debug)]
struct Candidate {
    path: PathBuf,
    /// `None` if the directory does not exist.
    device: Option<u64>,
    has_disk: bool,
    is_data_dir: bool,
}

fn device_of(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|metadata| metadata.dev())
}

impl Candidate {
    fn inspect(path: PathBuf, data_dir: &Path) -> Self {
        let extents = path.join(EXTENTS);
        Self {
            device: device_of(&extents).or_else(|| device_of(&path)),
            // A disk that cannot be read is opened, so that its failure is reported.
            has_disk: extents.join("id").try_exists().unwrap_or(true),
            is_data_dir: path == data_dir,
            path,
        }
    }
}

/// Of the directories on one file system, existing disks come first, then `data_dir`, and then the earliest.
fn objection(
    candidates: &[Candidate],
    index: usize,
    root: Option<u64>,
    accept: AcceptedFolders,
) -> Option<Objection> {
    let candidate = &candidates[index];
    let rank = |index: &usize| (candidates[*index].has_disk, candidates[*index].is_data_dir, Reverse(*index));
    let neighbors = (0..candidates.len()).filter(|other| candidates[*other].device == candidate.device);
    let first = neighbors.max_by_key(rank).filter(|first| *first != index && candidate.device.is_some());
    match accept {
        AcceptedFolders::None => Some(Objection::Disabled),
        AcceptedFolders::Folders | AcceptedFolders::Unchecked => None,
        AcceptedFolders::Drives if !candidate.is_data_dir && candidate.device.is_none() => {
            Some(Objection::Missing)
        }
        AcceptedFolders::Drives if !candidate.is_data_dir && candidate.device == root => {
            Some(Objection::OnRoot)
        }
        AcceptedFolders::Drives => first.map(|first| Objection::Beside(candidates[first].path.clone())),
    }
}

/// The configured directories, sorted by whether they are opened.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// Each has any objection to its joining the cluster.
    pub(crate) accepted: Vec<(PathBuf, Option<Objection>)>,
    pub(crate) refused: Vec<(PathBuf, Objection)>,
}

pub(crate) fn select(config: &Config) -> Selection {
    let inspect = |path| Candidate::inspect(path, &config.data_dir);
    let candidates: Vec<_> = config.disk_dirs().into_iter().map(inspect).collect();
    let root = device_of(Path::new("/"));
    let mut selection = Selection::default();
    for (index, Candidate { path, has_disk, .. }) in candidates.iter().enumerate() {
        match objection(&candidates, index, root, config.disks.accept) {
            Some(objection) if !has_disk => selection.refused.push((path.clone(), objection)),
            objection => selection.accepted.push((path.clone(), objection)),
        }
    }
    selection
}

impl Folders {
    /// Fails if there are disks to open, and none opens.
    pub(crate) async fn open(config: &Config) -> Result<Self, StartError> {
        let Selection { accepted, refused } = select(config);
        let open = |(path, _): &(PathBuf, _)| {
            let dir = path.join(EXTENTS);
            spawn_blocking(move || Disk::open(&dir, &Options::default()))
        };
        let results = try_join_all(accepted.iter().map(open)).await?;
        let mut opened = Vec::new();
        let mut errors = Vec::new();
        for ((path, objection), result) in accepted.into_iter().zip(results) {
            match result {
                Ok(disk) => {
                    opened.push(Folder { device: disk.id(), disk: LocalDisk::new(disk), path, objection })
                }
                Err(error @ OpenError::Io { .. }) => errors.push(error),
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(error) = errors.pop_if(|_| opened.is_empty()) {
            return Err(error.into());
        }
        if config.disks.accept != AcceptedFolders::Unchecked {
            group_by_device(&mut opened);
        }
        for (path, objection) in refused.iter().filter(|(_, objection)| *objection != Objection::Disabled) {
            tracing::warn!(folder = %path.display(), %objection, "a directory is not used as a disk");
        }
        Ok(Self { opened, errors: errors.iter().map(describe_error).collect(), refused })
    }

    pub(crate) fn disks(&self) -> Vec<LocalDisk> {
        self.opened.iter().map(|folder| folder.disk.clone()).collect()
    }
}

fn group_by_device(folders: &mut [Folder]) {
    let identify = |folder: &Folder| (device_of(&folder.path.join(EXTENTS)), folder.disk.id());
    let devices: Vec<_> = folders.iter().map(identify).collect();
    for (folder, (device, id)) in folders.iter_mut().zip(&devices) {
        let neighbors = devices.iter().filter(|(other, _)| other.is_some() && other == device);
        folder.device = neighbors.map(|(_, id)| *id).min().unwrap_or(*id);
    }
}

fn describe_error(error: &OpenError) -> String {
    tracing::error!(error = %chain(error), "a disk cannot be opened; the others are used");
    let is_read_only =
        matches!(error, OpenError::Io { source, .. } if source.kind() == ErrorKind::ReadOnlyFilesystem);
    let hint = if is_read_only {
        " (under systemd, the unit needs it in ReadWritePaths: run `photon up --install` again)"
    } else {
        ""
    };
    format!("{}{hint}", chain(error))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::DisksConfig;

    const ROOT: Option<u64> = Some(1);

    #[test]
    fn new_folder_needs_a_file_system_of_its_own() {
        let candidates = [
            ("/mnt/unmounted", ROOT, false),
            ("/data", ROOT, false),
            ("/mtn/mistyped", None, false),
            ("/mnt/a/new", Some(2), false),
            ("/mnt/a/old", Some(2), true),
            ("/mnt/b", Some(3), false),
            ("/mnt/b/again", Some(3), false),
        ];
        let candidates = candidates.map(|(path, device, has_disk)| Candidate {
            path: path.into(),
            device,
            has_disk,
            is_data_dir: path == "/data",
        });
        let objections = |accept| -> Vec<_> {
            (0..candidates.len()).map(|index| objection(&candidates, index, ROOT, accept)).collect()
        };
        let beside = |path: &str| Some(Objection::Beside(path.into()));

        let expected = [
            Some(Objection::OnRoot),
            None,
            Some(Objection::Missing),
            beside("/mnt/a/old"),
            None,
            None,
            beside("/mnt/b"),
        ];
        assert_eq!(objections(AcceptedFolders::Drives), expected);
        assert!(objections(AcceptedFolders::Folders).iter().all(Option::is_none));
        assert!(objections(AcceptedFolders::None).iter().all(Option::is_some));
    }

    #[tokio::test]
    async fn refused_folders_stay_untouched_and_existing_disks_share_a_device() {
        let dir = TempDir::new().unwrap();
        let paths = ["data", "beside", "missing"].map(|name| dir.path().join(name));
        paths[..2].iter().for_each(|path| fs::create_dir(path).unwrap());
        let config = |accept| Config {
            data_dir: paths[0].clone(),
            disks: DisksConfig { folders: paths.to_vec(), accept, ..DisksConfig::default() },
            ..Config::default()
        };

        let folders = Folders::open(&config(AcceptedFolders::Drives)).await.unwrap();
        assert_eq!((folders.opened.len(), folders.refused.len()), (1, 2));
        assert!(!paths[1].join(EXTENTS).exists() && !paths[2].exists());
        drop(folders);

        for accept in [AcceptedFolders::Folders, AcceptedFolders::Drives] {
            let opened = Folders::open(&config(accept)).await.unwrap().opened;
            assert!(opened.len() == 3 && opened.iter().all(|folder| folder.device == opened[0].device));
        }
    }
}
