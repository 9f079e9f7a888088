//! Preflight checks that a directory or address is usable.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    path::Path,
};

use nix::{
    sys::statvfs::statvfs,
    unistd::{AccessFlags, access},
};

use crate::{errors::BindError, start_error::StartError};

/// Checks that `address`, the value of the setting `key`, is local and can be bound. An address in use
/// passes, because the service itself may be running.
///
/// # Errors
/// If binding fails for any other reason.
pub fn check_address(key: &'static str, address: SocketAddr) -> Result<(), StartError> {
    match TcpListener::bind(address) {
        Err(source) if source.kind() != io::ErrorKind::AddrInUse => {
            Err(BindError { key, address, source }.into())
        }
        _ => Ok(()),
    }
}

/// Checks that `dir`, the value of the setting `key`, is writable or can be created.
///
/// # Errors
/// If it or its nearest existing ancestor is not a directory, lacks permissions, or is on a read-only file
/// system.
pub fn check_writable_dir(key: &str, dir: &Path) -> Result<(), StartError> {
    let existing_ancestor = dir.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."));
    let to_error = |error: io::Error| {
        let problem = if existing_ancestor == dir { "cannot be written" } else { "cannot be created" };
        StartError::new(format!("{key}: {} {problem}: {error}", dir.display()))
    };
    if !existing_ancestor.is_dir() {
        return Err(to_error(io::ErrorKind::NotADirectory.into()));
    }
    access(existing_ancestor, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|error| to_error(error.into()))
}

/// Whether the file system of `dir` has almost no inodes left. It then refuses new files, however much space is
/// free. Blocks.
pub fn lacks_inodes(dir: &Path) -> bool {
    const FREE_INODES_MIN: u64 = 1_000;
    // A file system without a limit reports no inodes at all.
    statvfs(dir).is_ok_and(|stats| stats.files_available() < FREE_INODES_MIN.min(stats.files() / 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creatable_dir_passes_and_path_below_file_fails() {
        let dir = tempfile::tempdir().unwrap();
        check_writable_dir("data_dir", dir.path()).unwrap();
        check_writable_dir("data_dir", &dir.path().join("not/yet")).unwrap();
        assert!(!dir.path().join("not").exists());
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        let message = check_writable_dir("data_dir", &file.join("below")).unwrap_err().to_string();
        assert!(message.starts_with("data_dir: ") && message.contains("cannot be created"), "{message}");
    }
}
