//! Names that files and objects get from each other.

use std::path::{Path, PathBuf};

use photon_runtime::operator::Misuse;

/// Reads `BUCKET/KEY`; the key may be empty. Other tools want `s3://` in front of it.
pub(super) fn parse(text: &str) -> Result<(&str, &str), Misuse> {
    let path = text.strip_prefix("s3://").unwrap_or(text);
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    if bucket.is_empty() {
        return Err(Misuse(format!("{text:?} names no bucket; write BUCKET/KEY, such as backups/photo.jpg")));
    }
    Ok((bucket, key))
}

/// Whether a key means all that is below it.
pub(super) fn is_folder(key: &str) -> bool {
    key.is_empty() || key.ends_with('/')
}

/// What the keys below this one begin with.
pub(super) fn folder(key: &str) -> String {
    if is_folder(key) { key.to_owned() } else { format!("{key}/") }
}

/// The key of a file, or what those of the files in a folder begin with. `key` is what the person has given for `all` of them.
pub(super) fn key_of(file: &Path, key: &str, all: usize) -> Result<String, Misuse> {
    if !is_folder(key) {
        let words = format!("{all} files cannot all be called {key}; to store them below it, write {key}/");
        return if all == 1 { Ok(key.to_owned()) } else { Err(Misuse(words)) };
    }
    // `.` has no name, and stands for what is in it.
    let name = file.file_name().map(|name| part_of(Path::new(name))).transpose()?;
    Ok(format!("{key}{}", name.unwrap_or_default()))
}

/// A file's name as a part of a key.
pub(super) fn part_of(name: &Path) -> Result<&str, Misuse> {
    name.to_str().ok_or_else(|| {
        Misuse(format!(
            "{name:?} is not UTF-8, which keys must be; rename the file, or store it under another name"
        ))
    })
}

/// Where an object goes that is called `rest` inside `folder`. Nothing goes anywhere else.
pub(super) fn path_of(rest: &str, folder: &Path) -> Result<PathBuf, Misuse> {
    let is_name = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
    if !rest.split('/').all(is_name) {
        let words = "is not a valid file name; download it separately, with a destination file";
        return Err(Misuse(format!("{rest:?} {words}")));
    }
    Ok(folder.join(rest))
}

/// The last part of an object's name, or of a folder's; the bucket's where there is none.
pub(super) fn last<'a>(bucket: &'a str, key: &'a str) -> &'a str {
    let name = key.strip_suffix('/').unwrap_or(key);
    let name = name.rsplit_once('/').map_or(name, |(_, last)| last);
    if name.is_empty() { bucket } else { name }
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _};

    use super::*;

    #[test]
    fn bucket_and_key_are_one_path() {
        for (text, named) in [
            ("backups", ("backups", "")),
            ("backups/2026/a b.jpg", ("backups", "2026/a b.jpg")),
            ("s3://backups//x", ("backups", "/x")),
        ] {
            assert_eq!(parse(text).unwrap(), named);
        }
        assert!(parse("/backups/x").unwrap_err().0.contains("BUCKET/KEY"));
    }

    #[test]
    fn files_are_called_as_they_are_unless_one_gets_a_name() {
        let key = |file: &str, key: &str, all| key_of(Path::new(file), key, all);
        assert_eq!(key("a/cat.jpg", "", 2).unwrap(), "cat.jpg");
        assert_eq!(key("a/cat.jpg", "2026/", 1).unwrap(), "2026/cat.jpg");
        assert_eq!(key("a/cat.jpg", "2026/dog.jpg", 1).unwrap(), "2026/dog.jpg");
        assert_eq!(key(".", "2026/", 1).unwrap(), "2026/");
        assert!(key("cat.jpg", "2026", 2).unwrap_err().0.ends_with("write 2026/"));
        let latin = Path::new(OsStr::from_bytes(b"caf\xe9"));
        assert!(key_of(latin, "", 1).unwrap_err().0.contains("not UTF-8"));
        assert_eq!(key_of(latin, "caf\u{e9}", 1).unwrap(), "caf\u{e9}");
    }

    #[test]
    fn no_object_gets_out_of_its_folder() {
        let folder = Path::new("/home/ada");
        assert_eq!(path_of("a b/c\u{fc}", folder).unwrap(), Path::new("/home/ada/a b/c\u{fc}"));
        for rest in ["../x", "a/../../x", "/etc/passwd", "a//b", "a/", "", ".", "a\0b"] {
            path_of(rest, folder).unwrap_err();
        }
    }

    #[test]
    fn folders_have_names_as_files_have() {
        for (key, name) in
            [("2026/cat.jpg", "cat.jpg"), ("2026/may/", "may"), ("2026", "2026"), ("", "photos")]
        {
            assert_eq!(last("photos", key), name);
        }
        assert_eq!(
            (folder("2026"), folder("2026/"), folder("")),
            ("2026/".to_owned(), "2026/".to_owned(), String::new())
        );
    }
}
