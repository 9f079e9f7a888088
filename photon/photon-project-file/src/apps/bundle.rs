//! The files that a deployment delivers: the directory of the compose file.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use photon_records::declarations::digest;

use crate::content;

const BYTES_MAX: u64 = 64 << 20;
const ENTRIES_MAX: usize = 20_000;
const ADVICE: &str = "list what the application does not need in the key exclude";

/// Has no `Debug`, since it may be secret.
pub(crate) struct Bundle {
    /// The name of the compose file.
    pub(crate) compose_file: String,
    /// By relative path.
    files: BTreeMap<String, File>,
}

struct File {
    content: Vec<u8>,
    is_executable: bool,
}

impl Bundle {
    /// `private` has the project file, and the files that it names.
    pub(crate) fn read(compose: &Path, excluded: &[&str], private: &[PathBuf]) -> Result<Self> {
        content::read(compose, content::BYTES_MAX)?;
        let compose_file = compose.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let root = Path::new(".").join(compose).with_file_name(".");
        let excluded = patterns(excluded)?;
        let private: BTreeSet<_> = private.iter().filter_map(|path| path.canonicalize().ok()).collect();

        let mut files = BTreeMap::new();
        let mut directories = vec![String::new()];
        let mut entry_count = 0;
        let mut bytes = 0;
        while let Some(directory) = directories.pop() {
            let entries = fs::read_dir(root.join(&directory));
            for entry in entries.with_context(|| format!("{directory} cannot be read; {ADVICE}"))? {
                let entry = entry?;
                let name = format!("{directory}{}", entry.file_name().to_string_lossy());
                if excluded.is_match(&name) {
                    continue;
                }
                entry_count += 1;
                ensure!(
                    entry_count <= ENTRIES_MAX,
                    "its directory has more than {ENTRIES_MAX} files; {ADVICE}"
                );
                ensure!(entry.file_name().to_str().is_some(), "the name {name} is not UTF-8; {ADVICE}");
                if entry.file_type()?.is_dir() {
                    directories.push(format!("{name}/"));
                    continue;
                }
                let metadata = entry.path().metadata().ok().filter(fs::Metadata::is_file);
                let metadata =
                    metadata.with_context(|| format!("{name} is no file, nor a link to one; {ADVICE}"))?;
                if name != compose_file && private.contains(&entry.path().canonicalize()?) {
                    continue;
                }
                bytes += metadata.len();
                ensure!(bytes <= BYTES_MAX, "its directory has more than {} MiB; {ADVICE}", BYTES_MAX >> 20);
                let content = content::read(&entry.path(), BYTES_MAX)?;
                files.insert(
                    name,
                    File { content, is_executable: metadata.permissions().mode() & 0o100 != 0 },
                );
            }
        }
        ensure!(files.contains_key(&compose_file), "the key exclude covers the compose file");
        Ok(Self { compose_file, files })
    }

    /// The same in every checkout.
    pub(crate) fn digest(&self) -> String {
        let describe = |(name, file): (&String, &File)| {
            format!("{name}\0{} {}\0", file.is_executable, digest(&file.content))
        };
        digest(format!("{}\0{}", self.compose_file, self.files.iter().map(describe).collect::<String>()))
    }

    pub(crate) fn archive(&self) -> Result<Vec<u8>> {
        archive(self.files.iter().map(|(name, file)| (name.as_str(), &file.content[..], file.is_executable)))
    }
}

/// Returns a tar archive of files, each with its name and whether it is executable. All may read them, because
/// Compose mounts a secret with the mode of its file. The directory above protects them.
pub(super) fn archive<'a>(files: impl Iterator<Item = (&'a str, &'a [u8], bool)>) -> Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content, is_executable) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(if is_executable { 0o755 } else { 0o644 });
        header.set_uid(0);
        header.set_gid(0);
        builder.append_data(&mut header, name, content)?;
    }
    Ok(builder.into_inner()?)
}

/// As in `.gitignore`, a pattern without a slash matches at any depth.
fn patterns(excluded: &[&str]) -> Result<GlobSet> {
    let mut set = GlobSetBuilder::new();
    for pattern in excluded.iter().chain(&[".git"]).map(|pattern| pattern.trim_end_matches('/')) {
        let pattern = match pattern.contains('/') {
            true => pattern.trim_start_matches("./").trim_start_matches('/').to_owned(),
            false => format!("**/{pattern}"),
        };
        set.add(GlobBuilder::new(&pattern).literal_separator(true).build().context("exclude")?);
    }
    Ok(set.build()?)
}
