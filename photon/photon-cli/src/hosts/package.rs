//! The operator's package file: the Debian package (deb(5)) or the tarball.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom},
    ops::Range,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use photon_up::host::PACKAGES_DIR;
use ring::digest::{Context, SHA256};

use crate::failure::Misuse;

const AR_MAGIC: &[u8] = b"!<arch>\n";
const AR_HEADER_BYTES: usize = 60;
const AR_SIZE_FIELD: Range<usize> = 48..58;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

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

fn find_tar(file: &mut (impl Read + Seek), bytes: u64) -> io::Result<Option<(&'static str, Range<u64>)>> {
    let mut magic = Vec::new();
    file.take(AR_MAGIC.len() as u64).read_to_end(&mut magic)?;
    if magic != AR_MAGIC {
        return Ok(magic.starts_with(GZIP_MAGIC).then_some(("package.tar", 0..bytes)));
    }
    let mut header = [0; AR_HEADER_BYTES];
    while file.read_exact(&mut header).is_ok() {
        let size =
            str::from_utf8(&header[AR_SIZE_FIELD]).ok().and_then(|size| size.trim().parse::<u64>().ok());
        let Some(size) = size else { break };
        let start = file.stream_position()?;
        if header.starts_with(b"data.tar") {
            return Ok((start + size <= bytes).then_some(("package.deb", start..start + size)));
        }
        file.seek(SeekFrom::Start(start + size.next_multiple_of(2)))?;
    }
    Ok(None)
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

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn format_of(bytes: &[u8]) -> Option<(&'static str, Range<u64>)> {
        find_tar(&mut Cursor::new(bytes), bytes.len() as u64).unwrap()
    }

    #[test]
    fn format_follows_the_contents() {
        let member = |name: &str, text: &str| format!("{name:<48}{:<10}`\n{text}", text.len());
        let deb = format!("!<arch>\n{}\n{}", member("control.tar.gz", "odd"), member("data.tar.xz", "data"));

        assert_eq!(format_of(deb.as_bytes()), Some(("package.deb", 132..136)));
        assert_eq!(format_of(b"\x1f\x8b\x08"), Some(("package.tar", 0..3)));
        assert_eq!(format_of(b"<!DOCTYPE html>"), None);
        for length in 0..deb.len() {
            assert_eq!(format_of(&deb.as_bytes()[..length]), None, "{length}");
        }
    }
}
