//! FlareDB's expiry rows, and the filter that omits namespaces from a snapshot file.

#[path = "../../../../flaredb/flaredb-engine/src/expiry/rows.rs"]
#[allow(dead_code, reason = "the target uses only the codec")]
mod rows;

use bytes::Bytes;
use flaredb_proto::v1::{ExpiryState, Namespace, SnapshotChunk};
use prost::Message as _;

use self::rows::{Lifetime, QUEUE_PREFIX, due_range};
use crate::flaredb_client::snapshot_file::{Reader, Writer, copy_namespaces};

const LIFETIME_BYTES: usize = 24;
const CHUNK_SEPARATOR: u8 = 0xfe;
const OMITTED_NAMESPACE: &str = "omitted";

/// The input is the expiry clock, a lifetime row and the record's key.
pub(super) fn check_expiry(input: &[u8]) -> bool {
    let Some((clock, row)) = input.split_first_chunk::<8>() else { return false };
    let clock_ms = u64::from_be_bytes(*clock);
    // The same bytes also serve as an arbitrary queue row.
    if let Ok((lifetime, key)) = Lifetime::from_queue(&Bytes::copy_from_slice(row), clock) {
        let queue_key = lifetime.queue_key(&key);
        assert_eq!(queue_key[QUEUE_PREFIX.len()..], row[QUEUE_PREFIX.len()..], "a queue key round-trips");
    }
    let Ok(lifetime) = Lifetime::decode(row) else { return false };
    let (fields, key) = row.split_at(LIFETIME_BYTES);
    let [(_, lifetime_row), (queue_key, queue_row)] = lifetime.rows(key);
    assert_eq!(lifetime_row, fields, "a lifetime row round-trips");
    let (queued, queued_key) = Lifetime::from_queue(&Bytes::copy_from_slice(&queue_key), &queue_row).unwrap();
    assert_eq!(queued.rows(&queued_key), lifetime.rows(key), "both rows describe the same record");

    let due_keys = due_range(&ExpiryState::default(), clock_ms);
    let is_due = due_keys.is_some_and(|(start, end)| (start..end).contains(&queue_key));
    // A saturated deadline is never reached.
    let has_passed = (1..=clock_ms.min(u64::MAX - 1)).contains(&lifetime.deadline_ms);
    assert_eq!(is_due, has_passed, "a record is due from its deadline on");
    assert!(lifetime.left_ms(clock_ms) <= lifetime.ttl_ms.max(1), "the time left never grows");
    assert!(lifetime.started_at(clock_ms).left_ms(clock_ms) > 0, "a countdown never looks permanent");
    true
}

pub(super) fn expiry_seeds() -> Vec<Vec<u8>> {
    let seed = |deadline_ms: u64| {
        let mut input = [4_000, 7, 9_000, deadline_ms].map(u64::to_be_bytes).concat();
        input.extend_from_slice(b"locks/a");
        input
    };
    vec![seed(0), seed(4_000), seed(10_100)]
}

/// The input is the data of the chunks, with [`CHUNK_SEPARATOR`] between them.
pub(super) fn check_snapshot(input: &[u8]) -> bool {
    let file = snapshot_file(input);
    let whole = copy(&file, |_| true);
    let filtered = copy(&file, |name| name != OMITTED_NAMESPACE);
    assert_eq!(whole.is_some(), filtered.is_some(), "omitted rows are verified too");
    let Some((whole, filtered)) = whole.zip(filtered) else { return false };
    assert_eq!(payload(&whole), payload(&file), "a full copy keeps every row");
    assert!(payload(&filtered).len() <= payload(&file).len());
    let second_copy = copy(&filtered, |name| {
        assert_ne!(name, OMITTED_NAMESPACE);
        true
    });
    assert_eq!(second_copy, Some(filtered), "a filtered snapshot is valid");
    true
}

fn snapshot_file(input: &[u8]) -> Vec<u8> {
    let chunks: Vec<&[u8]> = input.split(|byte| *byte == CHUNK_SEPARATOR).collect();
    let mut writer = Writer::new(Vec::new()).unwrap();
    for (index, data) in chunks.iter().enumerate() {
        let chunk = SnapshotChunk {
            sequence: index as u64,
            data: Bytes::copy_from_slice(data),
            crc32: crc32fast::hash(data),
            last: index + 1 == chunks.len(),
        };
        writer.append(&chunk).unwrap();
    }
    writer.finish().unwrap().0
}

fn copy(file: &[u8], is_selected: impl Fn(&str) -> bool) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    copy_namespaces(file, &mut output, is_selected).ok()?;
    Some(output)
}

fn payload(file: &[u8]) -> Vec<u8> {
    let mut reader = Reader::new(file).unwrap();
    let mut data = Vec::new();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        data.extend_from_slice(&chunk.data);
    }
    data
}

pub(super) fn snapshot_seeds() -> Vec<Vec<u8>> {
    let mut definitions = Vec::new();
    let mut records = Vec::new();
    for (id, name) in [(1_u32, "retained"), (2, OMITTED_NAMESPACE)] {
        let namespace = Namespace { id, name: name.to_owned(), ..Namespace::default() };
        definitions.extend(encode_row(0, b"\0\0\0\0\0\0\0\x01n", &namespace.encode_to_vec()));
        records.extend(encode_row(1, &[&id.to_be_bytes()[..], b"key"].concat(), b"value"));
        records.push(CHUNK_SEPARATOR);
    }
    vec![[definitions, records].concat()]
}

fn encode_row(family: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut row = vec![family];
    for field in [key, value] {
        row.extend(u32::try_from(field.len()).unwrap().to_be_bytes());
        row.extend_from_slice(field);
    }
    row
}
