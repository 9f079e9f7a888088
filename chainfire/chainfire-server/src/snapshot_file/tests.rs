//! Tests round trips, a file saved by etcd, and corrupt files.

use std::io::{Cursor, Write as _};

use proptest::prelude::*;

use super::*;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Builds a snapshot file with these buckets.
fn file(buckets: &[(&str, Rows)]) -> Vec<u8> {
    let mut announced_bytes = 0;
    let open = |bytes| {
        announced_bytes = bytes;
        Vec::new()
    };
    let result = write::<_, io::Error>(open, |out| {
        buckets.iter().try_for_each(|(name, rows)| {
            out.bucket(name, |add| rows.iter().try_for_each(|(key, value)| add(key, value)))
        })
    });
    let mut file = result.unwrap();
    assert_eq!(file.len() as u64, announced_bytes, "the announced size must match");
    let hash = Sha256::digest(&file);
    file.write_all(&hash).unwrap();
    file
}

fn read(file: &[u8], bucket: &str) -> Result<Option<Rows>, FileError> {
    let mut reader = Reader::open(Cursor::new(file), file.len() as u64 - HASH_BYTES)?;
    let Some(rows) = reader.rows(bucket)? else { return Ok(None) };
    rows.map(|row| row.map(|row| (row.key.to_vec(), row.value.to_vec()))).collect::<Result<_, _>>().map(Some)
}

fn numbered(rows: u32, value_bytes: usize) -> Rows {
    (0..rows).map(|number| (number.to_be_bytes().to_vec(), vec![7; value_bytes])).collect()
}

/// Saved by etcd 3.4.23. Contains inline buckets.
const ETCD_SNAPSHOT: &[u8] = include_bytes!("etcd-3.4.db");

#[test]
fn trees_of_every_height_round_trip() {
    for rows in [
        numbered(0, 0),
        numbered(1, 3_000_000),
        numbered(70_000, 1),
        numbered(20, 40_000),
        numbered(5_000, 65_000),
    ] {
        let file = file(&[("a", numbered(3, 5)), ("b", rows.clone()), ("c", Rows::new())]);
        assert_eq!(verify(Cursor::new(&file)).unwrap(), file.len() as u64 - HASH_BYTES);
        assert_eq!(file.len() % 512, 32, "etcdctl detects the hash by this remainder");
        assert!(read(&file, "b").unwrap().unwrap() == rows);
        assert_eq!(read(&file, "a").unwrap().unwrap(), numbered(3, 5));
        assert_eq!(read(&file, "c").unwrap().unwrap(), []);
        assert_eq!(read(&file, "d").unwrap(), None);
    }
}

#[test]
fn modified_or_truncated_file_is_rejected() {
    let intact = file(&[("a", numbered(100, 10))]);
    let mut modified = intact.clone();
    modified[600] ^= 1;
    for damaged in [&modified[..], &intact[..intact.len() - 1], &intact[..10], b""] {
        assert!(matches!(verify(Cursor::new(damaged)), Err(FileError::Hash | FileError::NoHash)));
    }
    assert!(matches!(read(&[0; 10_000], "a"), Err(FileError::Foreign)));
}

#[test]
fn write_fails_if_rows_change_between_passes() {
    let mut passes = 0;
    let result = write::<_, io::Error>(
        |_| io::sink(),
        |out| {
            passes += 1;
            out.bucket("a", |add| add(b"key", &vec![0; passes * 5_000]))
        },
    );
    result.unwrap_err();
}

#[test]
fn reads_snapshot_saved_by_etcd() {
    verify(Cursor::new(ETCD_SNAPSHOT)).unwrap();
    let names = [
        "alarm",
        "auth",
        "authRoles",
        "authUsers",
        "cluster",
        "key",
        "lease",
        "members",
        "members_removed",
        "meta",
    ];
    let rows = names.map(|name| read(ETCD_SNAPSHOT, name).unwrap().unwrap().len());
    let summary = summarize(Cursor::new(ETCD_SNAPSHOT)).unwrap();
    assert_eq!((summary.revision, summary.total_keys), (35, 44), "must match etcdctl");
    assert_eq!(rows, [0, 1, 1, 2, 1, 34, 1, 1, 0, 3]);
}

/// Reads several buckets, ignoring errors.
fn read_all(file: &[u8]) {
    for bucket in ["a", "b", "auth", "key", "meta"] {
        drop(read(file, bucket));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn reading_corrupt_database_terminates(
        use_etcd_file: bool,
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0_usize..80, any::<u8>()), 1..12),
        length in prop::option::weighted(0.2, any::<prop::sample::Index>()),
    ) {
        let mut file = if use_etcd_file { ETCD_SNAPSHOT.to_vec() } else { file(&[("a", numbered(900, 40)), ("b", numbered(5, 9_000))]) };
        for (page, byte, value) in changes {
            // Corrupt the start of a page, where the header and elements are.
            let page = page.index(file.len() / 4_096);
            file[page * 4_096 + byte] = value;
        }
        if let Some(length) = length {
            file.truncate(length.index(file.len()).max(32));
        }
        read_all(&file);
    }

    #[test]
    fn reading_junk_after_valid_meta_pages_terminates(junk in prop::collection::vec(0_u8..4, 1..100)) {
        let mut file = file(&[("a", numbered(900, 40))]);
        file.iter_mut().skip(2 * 4_096).zip(junk.iter().cycle()).for_each(|(byte, junk)| *byte = *junk);
        read_all(&file);
    }
}
