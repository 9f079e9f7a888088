//! Files that people write and copy between machines.

use std::{fs, io, path::Path};

/// Reads a file as text. An editor of another system may have saved it in an encoding of that one.
///
/// # Errors
/// What the system says, or that the file is not UTF-8.
pub fn read_text(path: &Path) -> io::Result<String> {
    fs::read_to_string(path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => io::Error::new(error.kind(), "it is not UTF-8; save it as UTF-8"),
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_in_another_encoding_is_refused_with_what_to_do() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("flaredb.toml");
        fs::write(&file, b"# caf\xe9\n").unwrap();
        assert_eq!(read_text(&file).unwrap_err().to_string(), "it is not UTF-8; save it as UTF-8");
        fs::write(&file, "# café\n").unwrap();
        assert_eq!(read_text(&file).unwrap(), "# café\n");
    }
}
