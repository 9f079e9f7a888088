//! Finds the copies of written values in a data directory, without the help of the database.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use bytes::Bytes;
use rand::{RngExt as _, rngs::StdRng};

/// Starts every value, followed by the value's number.
const TAG: &str = "Zq7kP2-value-";
/// The start of the first value, and its damaged form.
const FIRST_VALUE: &str = "Zq7kP2-value-0000";
const DAMAGED_VALUE: &str = "Zq7kP2-wrong-0000";

pub(super) const TABLES: &str = "*.sst";
pub(super) const LOGS: &str = "*.raftlog";

/// A value that is stored verbatim, because it cannot be compressed.
pub(super) fn value(number: usize, length: usize, random: &mut StdRng) -> Bytes {
    let mut value = format!("{TAG}{number:04}").into_bytes();
    let mut noise = vec![0_u8; length];
    random.fill(&mut noise[..]);
    value.extend(noise);
    value.into()
}

struct Match {
    file: PathBuf,
    offset: u64,
    text: String,
}

fn search(dir: &Path, files: &str, pattern: &str) -> Vec<Match> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-rHaob", "--include", files, pattern]).arg(dir);
    let parse = |line: &str| {
        let mut fields = line.rsplitn(3, ':');
        let text = fields.next().unwrap().to_owned();
        let offset = fields.next().unwrap().parse().unwrap();
        Match { file: fields.next().unwrap().into(), offset, text }
    };
    String::from_utf8(grep.output().unwrap().stdout).unwrap().lines().map(parse).collect()
}

/// The numbers of the values in the matching files below `dir`.
pub(super) fn values_in(dir: &Path, files: &str) -> BTreeSet<usize> {
    let matches = search(dir, files, &format!("{TAG}[0-9][0-9][0-9][0-9]"));
    matches.iter().map(|found| found.text[TAG.len()..].parse().unwrap()).collect()
}

fn replace(dir: &Path, files: &str, old: &str, new: &str) -> usize {
    let matches = search(dir, files, old);
    for found in &matches {
        let file = fs::File::options().write(true).open(&found.file).unwrap();
        file.write_all_at(new.as_bytes(), found.offset).unwrap();
    }
    matches.len()
}

/// Damages the first value in the matching files.
pub(super) fn damage(dir: &Path, files: &str) {
    assert_ne!(
        replace(dir, files, FIRST_VALUE, DAMAGED_VALUE),
        0,
        "{files} in {} lack the value",
        dir.display()
    );
}

/// Undoes [`damage`], like a disk that had only returned wrong bytes.
pub(super) fn undo_damage(dir: &Path) {
    for files in [TABLES, LOGS] {
        replace(dir, files, DAMAGED_VALUE, FIRST_VALUE);
    }
}

/// Whether the matching files hold the first value, undamaged.
pub(super) fn is_intact(dir: &Path, files: &str) -> bool {
    search(dir, files, DAMAGED_VALUE).is_empty() && !search(dir, files, FIRST_VALUE).is_empty()
}
