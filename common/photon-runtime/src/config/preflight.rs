//! Preflight checks that a directory or address is usable.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    path::Path,
};

use nix::unistd::{AccessFlags, access};

use crate::{process::BindError, service::StartError};

/// Checks that `address`, which `key` names, is one of this machine's and may be listened on. That it is taken is no fault: the
/// process itself may be running.
///
/// # Errors
/// When it cannot be listened on.
pub fn check_address(key: &'static str, address: SocketAddr) -> Result<(), StartError> {
    match TcpListener::bind(address) {
        Err(source) if source.kind() != io::ErrorKind::AddrInUse => {
            Err(BindError { key, address, source }.into())
        }
        _ => Ok(()),
    }
}

/// Checks that `folder`, which `key` names, can be written, or could be made.
///
/// # Errors
/// When it cannot: it is no folder, somebody else's, or on a disk that is mounted read-only.
pub fn check_folder(key: &str, folder: &Path) -> Result<(), StartError> {
    let there = folder.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."));
    let failed = |error: io::Error| {
        let what = if there == folder { "cannot be written" } else { "cannot be made" };
        StartError::new(format!("{key}: {} {what}: {error}", folder.display()))
    };
    if !there.is_dir() {
        return Err(failed(io::ErrorKind::NotADirectory.into()));
    }
    access(there, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|error| failed(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_good_if_it_could_be_made_and_a_file_is_none() {
        let folder = tempfile::tempdir().unwrap();
        check_folder("data_dir", folder.path()).unwrap();
        check_folder("data_dir", &folder.path().join("not/yet")).unwrap();
        assert!(!folder.path().join("not").exists());
        let file = folder.path().join("file");
        std::fs::write(&file, "").unwrap();
        let refused = check_folder("data_dir", &file.join("below")).unwrap_err().to_string();
        assert!(refused.starts_with("data_dir: ") && refused.contains("cannot be made"), "{refused}");
    }
}
