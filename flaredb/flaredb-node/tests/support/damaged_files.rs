//! Damages the files of a data directory. The tests of both database servers include this file.

use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// All files below `dir`, in order.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<PathBuf> =
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    paths.sort();
    paths
}

/// Overwrites `length` bytes from the first occurrence of `text`, in each file below `dir` that contains it.
/// Returns whether there was such a file.
pub(crate) fn overwrite(dir: &Path, text: &str, length: usize) -> bool {
    let mut is_found = false;
    for path in files(dir)
        .iter()
        .filter(|path| path.extension().is_some_and(|kind| kind == "raftlog" || kind == "sst"))
    {
        // A running node may have deleted the file.
        let Ok(file) = fs::File::options().write(true).open(path) else { continue };
        let bytes = fs::read(path).unwrap_or_default();
        if let Some(offset) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
            file.write_all_at(&vec![0xa5; length], offset as u64).unwrap();
            is_found = true;
        }
    }
    is_found
}

/// The contents and modification time of every file and directory from `dir` down.
pub(crate) fn fingerprint(dir: &Path) -> Vec<(PathBuf, Vec<u8>, std::time::SystemTime)> {
    let modified = fs::metadata(dir).unwrap().modified().unwrap();
    if !dir.is_dir() {
        return vec![(dir.to_owned(), fs::read(dir).unwrap(), modified)];
    }
    let mut entries: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    let children = entries.iter().flat_map(|path| fingerprint(path));
    [(dir.to_owned(), Vec::new(), modified)].into_iter().chain(children).collect()
}
