//! Maps local files to object keys.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use photon_runtime::{operator::Misuse, output::remark};

use super::names::{key_of, part_of};

/// A file that is to be stored.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) key: String,
    /// `None` where only the end will tell, as that of a pipe.
    pub(super) bytes: Option<u64>,
}

/// The files that a command line names, with those in folders if they are wanted. `key` is where the person wants them.
///
/// # Errors
/// When one is not there, or cannot be called so.
pub(super) fn find(given: &[PathBuf], key: &str, recursive: bool) -> Result<Vec<Source>> {
    let mut found = Vec::new();
    for path in given {
        let metadata = fs::metadata(path).with_context(|| format!("{} cannot be read", path.display()))?;
        let key = key_of(path, key, given.len())?;
        if !metadata.is_dir() {
            found.push(Source { path: path.clone(), key, bytes: length(&metadata) });
        } else if recursive {
            enter(path, &key, &mut found)?;
        } else {
            let words = format!("{} is a directory; to upload its contents, add --recursive", path.display());
            return Err(Misuse(words).into());
        }
    }
    Ok(found)
}

fn length(metadata: &fs::Metadata) -> Option<u64> {
    metadata.is_file().then_some(metadata.len())
}

/// Finds what is in a folder, whose own key is `key`.
fn enter(folder: &Path, key: &str, found: &mut Vec<Source>) -> Result<()> {
    let unreadable = || format!("{} cannot be read", folder.display());
    let mut entries = fs::read_dir(folder)
        .and_then(|entries| entries.collect::<Result<Vec<_>, _>>())
        .with_context(unreadable)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    let slash = if key.is_empty() || key.ends_with('/') { "" } else { "/" };
    for entry in entries {
        let path = entry.path();
        let key = format!("{key}{slash}{}", part_of(Path::new(&entry.file_name()))?);
        if entry.file_type().with_context(unreadable)?.is_dir() {
            enter(&path, &key, found)?;
            continue;
        }
        // Links to files are followed; those to folders could go in circles, and pipes never end.
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() => {
                found.push(Source { path, key, bytes: length(&metadata) });
            }
            _ => remark(&format!("skipped {}: not a regular file", path.display())),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Keys with lengths.
    fn found(given: &Path, key: &str) -> Vec<(String, Option<u64>)> {
        let found = find(&[given.to_owned()], key, true).unwrap();
        found.into_iter().map(|source| (source.key, source.bytes)).collect()
    }

    #[test]
    fn folder_is_stored_with_all_that_is_in_it() {
        let folder = tempfile::tempdir().unwrap();
        let photos = folder.path().join("photos");
        fs::create_dir_all(photos.join("may")).unwrap();
        fs::write(photos.join("may/a b.jpg"), "1").unwrap();
        fs::write(photos.join("cat.jpg"), "12").unwrap();
        symlink("cat.jpg", photos.join("link.jpg")).unwrap();
        symlink(".", photos.join("round")).unwrap();
        let below = |start: &str| {
            ["cat.jpg", "link.jpg", "may/a b.jpg"].map(|name| format!("{start}{name}")).into_iter().zip([
                Some(2),
                Some(2),
                Some(1),
            ])
        };
        assert_eq!(found(&photos, ""), below("photos/").collect::<Vec<_>>());
        assert_eq!(found(&photos, "2026/"), below("2026/photos/").collect::<Vec<_>>());
        assert_eq!(found(&photos, "2026"), below("2026/").collect::<Vec<_>>());
        assert_eq!(found(&photos.join("may/.."), "2026/"), below("2026/").collect::<Vec<_>>());
    }

    #[test]
    fn folder_is_stored_only_by_whoever_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let refused = find(&[folder.path().to_owned()], "", false).unwrap_err();
        assert!(refused.to_string().ends_with("add --recursive"), "{refused}");
        let missing = find(&[folder.path().join("no")], "", false).unwrap_err();
        assert!(missing.to_string().ends_with("no cannot be read"), "{missing}");
    }
}
