//! Tests RocksDB on a full disk: failed writes change nothing, reads keep working, and writes resume once
//! space is free.

use std::time::{Duration, Instant};

use bytes::Bytes;
use flaredb_engine::{
    Applied, Durability, Engine, EngineError, Entry, NamespaceId, Options, Region, RegionId,
};
use flaredb_proto::v1::{CompactHistory, CreateNamespaceRequest, NamespaceMode, flare_request::Command};
use photon_testkit::disk::Disk;

use crate::store::{encode, put};

/// Enough values to exceed any space that RocksDB has preallocated.
const VALUES: u64 = 64;
const TIMEOUT: Duration = Duration::from_secs(30);

fn open(disk: &Disk) -> Region {
    let options = Options { durability: Durability::Flushed, ..Options::default() };
    Engine::open(&disk.path().join("state"), options).unwrap().region(RegionId(1)).unwrap()
}

fn apply(region: &Region, index: u64, command: Command) -> Result<(), EngineError> {
    let command = encode(command);
    let applied = Applied { index, host: Bytes::from_static(b"host") };
    region.apply(&[Entry { index, command: Some(&command) }], applied).map(drop)
}

/// A value that does not compress.
fn value(index: u64) -> String {
    let mut state = index + 1;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b' ' + u8::try_from(state >> 58).unwrap())
    };
    (0..64 << 10).map(next).collect()
}

fn create(region: &Region, index: u64) {
    let mode = NamespaceMode::Strong.into();
    let create = CreateNamespaceRequest { name: "n".to_owned(), mode, ..CreateNamespaceRequest::default() };
    apply(region, index, Command::CreateNamespace(create)).unwrap();
}

fn put_value(region: &Region, index: u64) -> Result<(), EngineError> {
    apply(region, index, put(&index.to_string(), &value(index), 0))
}

#[test]
#[ignore = "needs root"]
fn flush_and_apply_fail_cleanly_on_full_disk_and_recover() {
    let disk = Disk::of_mib(96);
    let region = open(&disk);
    create(&region, 1);
    (2..VALUES).for_each(|index| put_value(&region, index).unwrap());
    disk.fill();
    assert!(region.flush().unwrap_err().is_full());
    assert_eq!(region.flushed_index(), 0);
    let write_error = put_value(&region, VALUES).unwrap_err();
    assert!(write_error.is_full(), "{write_error}");
    assert_eq!(region.applied().index, VALUES - 1);
    for index in 2..VALUES {
        let (record, _) = region.get(NamespaceId(1), index.to_string().as_bytes()).unwrap();
        assert_eq!(record.unwrap().value, value(index));
    }
    let hash = region.state_hash().unwrap();
    disk.free();
    let freed_at = Instant::now();
    while let Err(error) = put_value(&region, VALUES) {
        assert!(error.is_full() && freed_at.elapsed() < TIMEOUT, "{error}");
        std::thread::sleep(Duration::from_millis(20));
    }
    photon_testkit::budget::time("resuming writes", freed_at.elapsed(), Duration::from_secs(8));
    assert_ne!(region.state_hash().unwrap(), hash);
    assert_eq!(region.flush().unwrap(), VALUES);
    let hash = region.state_hash().unwrap();
    drop(region);
    assert_eq!(open(&disk).state_hash().unwrap(), hash);
}

/// The tombstones are small, and on a full disk no later writes trigger a RocksDB compaction.
#[test]
#[ignore = "needs root"]
fn merge_reclaims_compacted_history_without_new_writes() {
    const KEYS: u64 = 8;
    const REVISIONS: u64 = 400;
    let disk = Disk::of_mib(96);
    let options = Options { small_disk: true, ..Options::default() };
    let engine = Engine::open(&disk.path().join("state"), options).unwrap();
    let region = engine.region(RegionId(1)).unwrap();
    region.take_newest_format().unwrap();
    let first = region.applied().index + 1;
    create(&region, first);
    for revision in 1..=REVISIONS {
        let key = (revision % KEYS).to_string();
        let put = put(&key, &value(revision), revision.saturating_sub(KEYS));
        apply(&region, first + revision, put).unwrap();
        if revision % 100 == 0 {
            region.flush().unwrap();
        }
    }
    let bytes_before = engine.files_bytes().unwrap();
    assert!(bytes_before > 24 << 20, "{bytes_before} bytes of history");
    let revision = REVISIONS - 1;
    let ids_revision = Some(REVISIONS);
    let compact = CompactHistory { namespace_id: 1, revision, ids_revision };
    apply(&region, first + REVISIONS + 1, Command::CompactHistory(compact)).unwrap();
    assert!(region.has_to_merge().unwrap());
    region.flush().unwrap();
    region.merge().unwrap();
    assert!(!region.has_to_merge().unwrap());
    let bytes_after = engine.files_bytes().unwrap();
    assert!(bytes_after < 2 << 20, "{bytes_after} bytes for {KEYS} records");
    for revision in REVISIONS - KEYS + 1..=REVISIONS {
        let (record, _) = region.get(NamespaceId(1), (revision % KEYS).to_string().as_bytes()).unwrap();
        assert_eq!(record.unwrap().value, value(revision));
    }
}
