//! Reads the checksum lists that distributions publish, and verifies files against them.

use std::{fmt::Write as _, fs::File, io};

use ring::digest::{Algorithm, Context, SHA256, SHA512};

use crate::images::files::read_range;

const READ_BYTES: usize = 1 << 20;

/// A SHA-256 or SHA-512 digest in lowercase hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checksum {
    algorithm: &'static Algorithm,
    pub(super) hex: String,
}

impl Checksum {
    /// Finds a file in the output of `sha256sum` or `sha512sum`, with or without `--tag`.
    pub(super) fn find(list: &str, file_name: &str) -> Option<Self> {
        list.trim_start_matches('\u{feff}').lines().find_map(|line| {
            let line = line.trim();
            let (hex, name) = match line.split_once(") = ") {
                Some((head, hex)) => (hex, head.split_once(" (")?.1),
                None => line.split_once(char::is_whitespace)?,
            };
            let name = name.trim_start().trim_start_matches('*').trim_start_matches("./");
            let algorithm =
                [&SHA256, &SHA512].into_iter().find(|algorithm| algorithm.output_len() * 2 == hex.len())?;
            let is_match = name == file_name && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
            is_match.then(|| Self { algorithm, hex: hex.to_ascii_lowercase() })
        })
    }

    /// Reads the whole file, and so blocks.
    pub(super) fn matches(&self, file: &File) -> io::Result<bool> {
        let mut context = Context::new(self.algorithm);
        for offset in (0..file.metadata()?.len()).step_by(READ_BYTES) {
            context.update(&read_range(file, offset, READ_BYTES)?);
        }
        let mut hex = String::new();
        for byte in context.finish().as_ref() {
            write!(hex, "{byte:02x}").map_err(io::Error::other)?;
        }
        Ok(hex == self.hex)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_list_formats_are_read() {
        let hex = "ab".repeat(32);
        let long = "cd".repeat(64);
        for (list, expected) in [
            (format!("{long}  other.qcow2\n{hex}  a.qcow2\n"), Some(&hex)),
            (format!("\u{feff}{} *a.qcow2\r\n", long.to_uppercase()), Some(&long)),
            (format!("# a.qcow2: 12 bytes\nSHA256 (a.qcow2) = {hex}\n"), Some(&hex)),
            (format!("{hex}  a.qcow2.xz\n{}  a.qcow2", "ab".repeat(16)), None),
            (format!("{}  a.qcow2", "./".repeat(32)), None),
            ("<html>Not found</html>".to_owned(), None),
        ] {
            assert_eq!(
                Checksum::find(&list, "a.qcow2").map(|checksum| checksum.hex).as_ref(),
                expected,
                "{list}"
            );
        }
    }
}
