//! Selects the proto files of the public APIs: those of the `-proto` crates and of `common`.
//! `nix/package.nix` installs the same ones.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind::{NotADirectory, NotFound, PermissionDenied},
    path::{Path, PathBuf},
};

use anyhow::Result;

/// Returns each file by the name under which others import it.
///
/// # Errors
/// If a directory cannot be read.
pub fn proto_files(sources: &Path) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let mut files = BTreeMap::new();
    for group in entries(sources)? {
        for package in entries(&group)? {
            if !group.ends_with("common") && !package.to_string_lossy().ends_with("-proto") {
                continue;
            }
            let root = package.join("proto");
            let mut pending = entries(&root.join("photon"))?;
            while let Some(path) = pending.pop() {
                pending.extend(entries(&path)?);
                if path.is_file() {
                    files.insert(path.strip_prefix(&root)?.to_owned(), path);
                }
            }
        }
    }
    Ok(files)
}

/// Lists a directory. The list is empty for any other path, and for a cloud's private data in the checkout.
fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packaged_protos_name_a_go_package_and_have_their_imports() {
        let files = proto_files(Path::new("../..")).unwrap();

        assert!(files.contains_key(Path::new("photon/advice/v1/advice.proto")));
        for file in files.values() {
            let text = fs::read_to_string(file).unwrap();
            assert!(text.contains("\noption go_package = "), "{}", file.display());
            for import in text.lines().filter_map(|line| line.strip_prefix("import \"")?.strip_suffix("\";"))
            {
                assert!(files.contains_key(Path::new(import)), "{} imports {import}", file.display());
            }
        }
    }
}
