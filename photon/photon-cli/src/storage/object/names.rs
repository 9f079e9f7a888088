//! Converts between file paths and object keys.

use std::path::{Path, PathBuf};

use photon_runtime::operator::Misuse;

/// Parses `BUCKET/KEY`, where the key may be empty. Accepts the `s3://` prefix that other tools require.
pub(super) fn parse(text: &str) -> Result<(&str, &str), Misuse> {
    let path = text.strip_prefix("s3://").unwrap_or(text);
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    if bucket.is_empty() {
        return Err(Misuse(format!("{text:?} names no bucket; write BUCKET/KEY, such as backups/photo.jpg")));
    }
    Ok((bucket, key))
}

/// Whether `key` denotes a directory-like prefix instead of an object.
pub(super) fn is_dir_prefix(key: &str) -> bool {
    key.is_empty() || key.ends_with('/')
}

/// Returns the prefix of the keys under `key`, adding a trailing slash if needed.
pub(super) fn dir_prefix(key: &str) -> String {
    if is_dir_prefix(key) { key.to_owned() } else { format!("{key}/") }
}

/// Returns the object key for a file, or the key prefix for a directory. `key` is the destination that the
/// user gave for all `file_count` paths.
pub(super) fn object_key(file: &Path, key: &str, file_count: usize) -> Result<String, Misuse> {
    if !is_dir_prefix(key) {
        let message =
            format!("{file_count} files cannot all be called {key}; to store them below it, write {key}/");
        return if file_count == 1 { Ok(key.to_owned()) } else { Err(Misuse(message)) };
    }
    // As for `cp`, the contents of `.` and `DIR/.` go directly under `key`.
    let is_contents = file.as_os_str().as_encoded_bytes().ends_with(b"/.");
    let name =
        file.file_name().filter(|_| !is_contents).map(|name| key_segment(Path::new(name))).transpose()?;
    Ok(format!("{key}{}", name.unwrap_or_default()))
}

/// Converts a file name to a key segment, which must be UTF-8.
pub(super) fn key_segment(name: &Path) -> Result<&str, Misuse> {
    name.to_str().ok_or_else(|| {
        Misuse(format!(
            "{name:?} is not UTF-8, which keys must be; rename the file, or store it under another name"
        ))
    })
}

/// Returns the path under `dir` for `relative_key`. Rejects keys that are not valid paths or would escape
/// `dir`.
pub(super) fn local_path(relative_key: &str, dir: &Path) -> Result<PathBuf, Misuse> {
    let is_name = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
    if !relative_key.split('/').all(is_name) {
        let message = "is not a valid file name; download it separately, with a destination file";
        return Err(Misuse(format!("{relative_key:?} {message}")));
    }
    Ok(dir.join(relative_key))
}

/// Returns the last segment of a key or prefix, or the bucket name if that is empty.
pub(super) fn base_name<'a>(bucket: &'a str, key: &'a str) -> &'a str {
    let name = key.strip_suffix('/').unwrap_or(key);
    let name = name.rsplit_once('/').map_or(name, |(_, last)| last);
    if name.is_empty() { bucket } else { name }
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _};

    use super::*;

    #[test]
    fn path_splits_into_bucket_and_key() {
        for (text, expected) in [
            ("backups", ("backups", "")),
            ("backups/2026/a b.jpg", ("backups", "2026/a b.jpg")),
            ("s3://backups//x", ("backups", "/x")),
        ] {
            assert_eq!(parse(text).unwrap(), expected);
        }
        assert!(parse("/backups/x").unwrap_err().0.contains("BUCKET/KEY"));
    }

    #[test]
    fn key_defaults_to_file_name() {
        let key = |file: &str, key: &str, file_count| object_key(Path::new(file), key, file_count);
        assert_eq!(key("a/cat.jpg", "", 2).unwrap(), "cat.jpg");
        assert_eq!(key("a/cat.jpg", "2026/", 1).unwrap(), "2026/cat.jpg");
        assert_eq!(key("a/cat.jpg", "2026/dog.jpg", 1).unwrap(), "2026/dog.jpg");
        assert_eq!(key(".", "2026/", 1).unwrap(), "2026/");
        assert_eq!(key("public/.", "", 1).unwrap(), "");
        assert!(key("cat.jpg", "2026", 2).unwrap_err().0.ends_with("write 2026/"));
        let latin = Path::new(OsStr::from_bytes(b"caf\xe9"));
        assert!(object_key(latin, "", 1).unwrap_err().0.contains("not UTF-8"));
        assert_eq!(object_key(latin, "caf\u{e9}", 1).unwrap(), "caf\u{e9}");
    }

    #[test]
    fn local_path_rejects_traversal() {
        let dir = Path::new("/home/ada");
        assert_eq!(local_path("a b/c\u{fc}", dir).unwrap(), Path::new("/home/ada/a b/c\u{fc}"));
        for relative_key in ["../x", "a/../../x", "/etc/passwd", "a//b", "a/", "", ".", "a\0b"] {
            local_path(relative_key, dir).unwrap_err();
        }
    }

    #[test]
    fn base_name_and_prefix_handle_trailing_slash() {
        for (key, name) in
            [("2026/cat.jpg", "cat.jpg"), ("2026/may/", "may"), ("2026", "2026"), ("", "photos")]
        {
            assert_eq!(base_name("photos", key), name);
        }
        assert_eq!(
            (dir_prefix("2026"), dir_prefix("2026/"), dir_prefix("")),
            ("2026/".to_owned(), "2026/".to_owned(), String::new())
        );
    }
}
