//! Maps local files to object keys.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use photon_runtime::{operator::Misuse, output::remark};

use super::names::{key_segment, object_key};

/// A file to upload.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) key: String,
    /// The size, or `None` if it is unknown in advance, as for a pipe.
    pub(super) bytes: Option<u64>,
}

/// Resolves the paths on the command line to files, descending into directories if `recursive` is set. `key`
/// is the destination key or prefix. Fails if a path is unreadable or cannot be mapped to a key.
pub(super) fn collect_sources(paths: &[PathBuf], key: &str, recursive: bool) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for path in paths {
        let metadata = fs::metadata(path).with_context(|| format!("{} cannot be read", path.display()))?;
        let key = object_key(path, key, paths.len())?;
        if !metadata.is_dir() {
            sources.push(Source { path: path.clone(), key, bytes: length(&metadata) });
        } else if recursive {
            walk_dir(path, &key, &mut sources)?;
        } else {
            let message =
                format!("{} is a directory; to upload its contents, add --recursive", path.display());
            return Err(Misuse(message).into());
        }
    }
    Ok(sources)
}

fn length(metadata: &fs::Metadata) -> Option<u64> {
    metadata.is_file().then_some(metadata.len())
}

/// Recursively adds the files in `dir`, with keys under `key`.
fn walk_dir(dir: &Path, key: &str, sources: &mut Vec<Source>) -> Result<()> {
    let read_error = || format!("{} cannot be read", dir.display());
    let mut entries = fs::read_dir(dir)
        .and_then(|entries| entries.collect::<Result<Vec<_>, _>>())
        .with_context(read_error)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    let slash = if key.is_empty() || key.ends_with('/') { "" } else { "/" };
    for entry in entries {
        let path = entry.path();
        let key = format!("{key}{slash}{}", key_segment(Path::new(&entry.file_name()))?);
        if entry.file_type().with_context(read_error)?.is_dir() {
            walk_dir(&path, &key, sources)?;
            continue;
        }
        // Follow symlinks to files only: directory links could form cycles, and pipes might never end.
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() => {
                sources.push(Source { path, key, bytes: length(&metadata) });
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

    /// Returns the key and size of each file found under `path`.
    fn keys_and_sizes(path: &Path, key: &str) -> Vec<(String, Option<u64>)> {
        let sources = collect_sources(&[path.to_owned()], key, true).unwrap();
        sources.into_iter().map(|source| (source.key, source.bytes)).collect()
    }

    #[test]
    fn directory_is_collected_recursively() {
        let dir = tempfile::tempdir().unwrap();
        let photos = dir.path().join("photos");
        fs::create_dir_all(photos.join("may")).unwrap();
        fs::write(photos.join("may/a b.jpg"), "1").unwrap();
        fs::write(photos.join("cat.jpg"), "12").unwrap();
        symlink("cat.jpg", photos.join("link.jpg")).unwrap();
        symlink(".", photos.join("round")).unwrap();
        let expected_under = |prefix: &str| {
            let keys = ["cat.jpg", "link.jpg", "may/a b.jpg"].map(|name| format!("{prefix}{name}"));
            keys.into_iter().zip([Some(2), Some(2), Some(1)])
        };
        assert_eq!(keys_and_sizes(&photos, ""), expected_under("photos/").collect::<Vec<_>>());
        assert_eq!(keys_and_sizes(&photos, "2026/"), expected_under("2026/photos/").collect::<Vec<_>>());
        assert_eq!(keys_and_sizes(&photos, "2026"), expected_under("2026/").collect::<Vec<_>>());
        assert_eq!(
            keys_and_sizes(&photos.join("may/.."), "2026/"),
            expected_under("2026/").collect::<Vec<_>>()
        );
    }

    #[test]
    fn directory_requires_recursive_flag() {
        let dir = tempfile::tempdir().unwrap();
        let error = collect_sources(&[dir.path().to_owned()], "", false).unwrap_err();
        assert!(error.to_string().ends_with("add --recursive"), "{error}");
        let error = collect_sources(&[dir.path().join("no")], "", false).unwrap_err();
        assert!(error.to_string().ends_with("no cannot be read"), "{error}");
    }
}
