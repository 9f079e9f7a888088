//! Writes the archive formats: POSIX ustar, and the Debian package format (deb(5)), which is an `ar` archive
//! of tar files.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use tar::{Builder, EntryType};

use super::{Entry, PHOTON, Tree, control::Control};
use crate::{image::header, process::output};

/// Returns Debian's name for the host architecture.
pub(super) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Writes the tarball, with the tree under the directory `photon-VERSION`.
pub(super) fn tarball(tree: &Tree, version: &str, dir: &Path) -> Result<PathBuf> {
    let top = format!("{PHOTON}-{version}");
    let file = dir.join(format!("{top}-linux-{}.tar", std::env::consts::ARCH));
    let prefixed: Tree = tree.iter().map(|(path, entry)| (format!("{top}/{path}"), entry.clone())).collect();
    write_tar(&file, &prefixed)?;
    compress(&file)
}

/// Writes the Debian package, with the tree under `/usr`.
pub(super) fn package(tree: &Tree, control: &Control, version: &str, dir: &Path) -> Result<PathBuf> {
    let data = tree.iter().map(|(path, entry)| (format!("usr/{path}"), for_usr(path, entry)));
    let dirs = ["etc/photon", "var/lib/photon"].map(|path| (path.to_owned(), Entry::Directory));
    let mut members = vec![("debian-binary", b"2.0\n".to_vec())];
    for (name, tree) in [("control.tar.gz", control.tree()), ("data.tar.gz", data.chain(dirs).collect())] {
        let file = dir.join(name.trim_end_matches(".gz"));
        write_tar(&file, &tree)?;
        let compressed = compress(&file)?;
        members.push((name, fs::read(&compressed)?));
        fs::remove_file(compressed)?;
    }
    let file = dir.join(format!("{PHOTON}_{version}_{}.deb", architecture()));
    fs::write(&file, ar(&members)).with_context(|| format!("{} cannot be written", file.display()))?;
    Ok(file)
}

/// Rewrites the absolute program paths in systemd units from `/usr/local` to `/usr`.
fn for_usr(path: &str, entry: &Entry) -> Entry {
    match entry {
        Entry::Text(text) if path.ends_with(".service") => {
            Entry::Text(String::from_utf8_lossy(text).replace("/usr/local/bin/", "/usr/bin/").into_bytes())
        }
        other => other.clone(),
    }
}

/// Writes each directory before its contents, because `dpkg` does not create missing parents.
fn write_tar(file: &Path, tree: &Tree) -> Result<()> {
    let writer = File::create(file).with_context(|| format!("{} cannot be written", file.display()))?;
    let mut archive = Builder::new(writer);
    for (path, entry) in &with_parent_dirs(tree) {
        match entry {
            Entry::Program(bytes) => append(&mut archive, path, 0o755, bytes)?,
            Entry::Text(bytes) => append(&mut archive, path, 0o644, bytes)?,
            Entry::Link(to) => archive.append_link(&mut header(EntryType::Symlink, 0o777, 0), path, to)?,
            Entry::Directory => {
                archive.append_data(&mut header(EntryType::Directory, 0o755, 0), path, io::empty())?;
            }
        }
    }
    Ok(archive.into_inner()?.flush()?)
}

fn append(archive: &mut Builder<File>, path: &str, mode: u32, bytes: &[u8]) -> Result<()> {
    let mut header = header(EntryType::Regular, mode, 0);
    header.set_size(u64::try_from(bytes.len())?);
    Ok(archive.append_data(&mut header, path, bytes)?)
}

/// Adds an entry for every parent directory. A directory's path sorts before those of its contents.
fn with_parent_dirs(tree: &Tree) -> Tree {
    let parents =
        tree.keys().flat_map(|path| path.match_indices('/').map(move |(end, _)| path[..end].to_owned()));
    let mut full_tree: Tree = parents.map(|dir| (dir, Entry::Directory)).collect();
    full_tree.extend(tree.iter().map(|(path, entry)| (path.clone(), entry.clone())));
    full_tree
}

/// Compresses a file in place, without storing its name or timestamp.
pub(super) fn compress(file: &Path) -> Result<PathBuf> {
    output(Command::new("gzip").args(["--no-name", "--force"]).arg(file))?;
    Ok(PathBuf::from(format!("{}.gz", file.display())))
}

/// Compresses every file in `dir`, and returns the new paths.
pub(super) fn compress_all(dir: &Path) -> Result<Vec<PathBuf>> {
    output(Command::new("gzip").args(["--no-name", "--force", "--recursive"]).arg(dir))?;
    let mut files = Vec::new();
    for file in fs::read_dir(dir)? {
        files.push(file?.path());
    }
    Ok(files)
}

/// Builds an ar(5) archive for `dpkg`, with zero timestamps and root as the owner.
fn ar(members: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let mut archive = b"!<arch>\n".to_vec();
    for (name, bytes) in members {
        let header = format!("{name:<16}{:<12}{:<6}{:<6}{:<8}{:<10}`\n", 0, 0, 0, "100644", bytes.len());
        archive.extend(header.into_bytes());
        archive.extend(bytes);
        if bytes.len() % 2 == 1 {
            archive.push(b'\n');
        }
    }
    archive
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_precede_their_contents() {
        let text = || Entry::Text(Vec::new());
        let tree = Tree::from([("usr/bin/a".to_owned(), text()), ("usr/bin-b".to_owned(), text())]);
        let paths: Vec<_> = with_parent_dirs(&tree).into_keys().collect();
        assert_eq!(paths, ["usr", "usr/bin", "usr/bin-b", "usr/bin/a"]);
    }

    #[test]
    fn ar_members_start_at_even_offsets() {
        let archive = ar(&[("debian-binary", b"2.0\n".to_vec()), ("a", vec![b'x']), ("b", Vec::new())]);
        assert_eq!(archive.len(), 8 + 3 * 60 + 4 + 2);
        let text = String::from_utf8(archive).unwrap();
        assert!(
            text.starts_with("!<arch>\ndebian-binary   0           0     0     100644  4         `\n2.0\na ")
        );
    }

    #[test]
    fn package_units_use_usr_bin() {
        let unit = Entry::Text(b"ExecStart=/usr/local/bin/flaredb serve".to_vec());
        let expected = Entry::Text(b"ExecStart=/usr/bin/flaredb serve".to_vec());
        assert_eq!(for_usr("lib/systemd/system/flaredb.service", &unit), expected);
        assert_eq!(for_usr("share/doc/x", &unit), unit);
    }
}
