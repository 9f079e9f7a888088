//! Reads text files that users edit and copy between hosts.

use std::{fs, io, path::Path};

pub(crate) const NOT_UTF8: &str = "it is not UTF-8; save it as UTF-8";

/// Reads a UTF-8 file, with a helpful error if an editor saved it in another encoding.
///
/// # Errors
/// If the file cannot be read or is not UTF-8.
pub fn read_text(path: &Path) -> io::Result<String> {
    fs::read_to_string(path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => io::Error::new(error.kind(), NOT_UTF8),
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_utf8_file_fails_with_hint() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("flaredb.toml");
        fs::write(&file, b"# caf\xe9\n").unwrap();
        assert_eq!(read_text(&file).unwrap_err().to_string(), "it is not UTF-8; save it as UTF-8");
        fs::write(&file, "# café\n").unwrap();
        assert_eq!(read_text(&file).unwrap(), "# café\n");
    }
}
