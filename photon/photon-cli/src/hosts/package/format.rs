//! Recognizes a package by its contents.

use std::{
    io::{self, Read, Seek, SeekFrom},
    ops::Range,
};

const AR_MAGIC: &[u8] = b"!<arch>\n";
const AR_HEADER_BYTES: usize = 60;
const AR_SIZE_FIELD: Range<usize> = 48..58;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Returns the package's name on a host, and the position of its compressed tar file.
pub(super) fn find_tar(
    file: &mut (impl Read + Seek),
    bytes: u64,
) -> io::Result<Option<(&'static str, Range<u64>)>> {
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
