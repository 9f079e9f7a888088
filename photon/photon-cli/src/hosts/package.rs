//! The operator's package file: the Debian package (deb(5)) or the tarball.

mod format;

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Seek as _},
    ops::Range,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use photon_up::host::PACKAGES_DIR;
use ring::digest::{Context, SHA256};

use self::format::find_tar;
use crate::failure::Misuse;

/// A package file that has been read once.
#[derive(Debug)]
pub(crate) struct Package {
    pub(crate) path: PathBuf,
    pub(super) sha256: String,
    pub(super) bytes: u64,
    /// The file's name on a host, which tells its format.
    pub(super) remote_name: &'static str,
    /// Where the compressed tar file is within it.
    pub(super) tar: Range<u64>,
}

impl Package {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let unreadable = |error| Misuse(format!("{} cannot be read: {error}", path.display()));
        let mut file = File::open(path).map_err(unreadable)?;
        let bytes = file.metadata().map_err(unreadable)?.len();
        let format = find_tar(&mut file, bytes).map_err(unreadable)?;
        let (remote_name, tar) = format.ok_or_else(|| {
            Misuse(format!("{} is neither a whole Debian package nor a .tar.gz file", path.display()))
        })?;
        file.rewind().map_err(unreadable)?;
        let sha256 = hash(file).map_err(unreadable)?;
        Ok(Self { path: path.to_owned(), sha256, bytes, remote_name, tar })
    }

    pub(super) fn open(&self) -> Result<File> {
        File::open(&self.path).with_context(|| format!("{} cannot be read", self.path.display()))
    }

    /// Where a host keeps it.
    pub(super) fn remote_dir(&self) -> String {
        format!("{PACKAGES_DIR}/{}", self.sha256)
    }
}

fn hash(file: File) -> io::Result<String> {
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let mut context = Context::new(&SHA256);
    while let chunk @ [_, ..] = reader.fill_buf()? {
        context.update(chunk);
        let length = chunk.len();
        reader.consume(length);
    }
    Ok(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}
