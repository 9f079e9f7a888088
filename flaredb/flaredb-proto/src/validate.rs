//! Validates requests against the [limits](crate::limits): in clients before sending, in the server before proposing, and in the
//! embedded store.
//!
//! What needs the state to be judged (does the namespace exist, is the key inside its prefix) is not decided here.

use crate::{
    limits::{
        BATCH_BYTES_MAX, BATCH_OPS_MAX, GET_KEYS_MAX, IDEMPOTENCY_ID_BYTES_MAX, KEY_BYTES_MAX,
        NAMESPACE_BYTES_MAX, VALUE_BYTES_MAX,
    },
    resolve_namespace,
    v1::{
        BeginImportRequest, CasDeleteRequest, CasRequest, CommitRequest, Compare, CreateNamespaceRequest,
        GetManyRequest, GetRequest, ImportRequest, NamespaceMode, RawDeleteRequest, RawGetRequest,
        RawPutRequest, RawScanRequest, ScanRequest, WatchRequest, Write, write::Op,
    },
};

/// A field that is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub struct InvalidField {
    /// The request's field.
    pub field: &'static str,
    /// What it held.
    pub found: String,
    /// What it may hold.
    pub accepted: String,
}

type Checked = Result<(), InvalidField>;

fn invalid(field: &'static str, found: impl Into<String>, accepted: impl Into<String>) -> Checked {
    Err(InvalidField { field, found: found.into(), accepted: accepted.into() })
}

fn bytes_max(field: &'static str, bytes: usize, max: usize) -> Checked {
    if bytes > max {
        invalid(field, format!("{bytes} bytes"), format!("at most {max} bytes"))
    } else {
        Ok(())
    }
}

/// A key: 1 to 4,096 bytes.
///
/// # Errors
/// When it is empty or too long.
pub fn key(key: &[u8]) -> Checked {
    if key.is_empty() {
        return invalid("key", "an empty key", format!("1 to {KEY_BYTES_MAX} bytes"));
    }
    bytes_max("key", key.len(), KEY_BYTES_MAX)
}

/// A value: at most 1 MiB.
///
/// # Errors
/// When it is too large.
pub fn value(value: &[u8]) -> Checked {
    bytes_max("value", value.len(), VALUE_BYTES_MAX)
}

/// An idempotency id: at most 64 bytes.
///
/// # Errors
/// When it is too long.
pub fn idempotency_id(id: &[u8]) -> Checked {
    bytes_max("idempotency_id", id.len(), IDEMPOTENCY_ID_BYTES_MAX)
}

/// A bound of a key range, which may be empty and one byte longer than a key.
fn range_bound(field: &'static str, bound: &[u8]) -> Checked {
    bytes_max(field, bound.len(), KEY_BYTES_MAX + 1)
}

/// The name of a namespace: lower-case letters, digits, `-` and `_`, at most 63 bytes.
///
/// # Errors
/// When it is anything else.
pub fn namespace(name: &str) -> Checked {
    let accepted = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if !name.is_empty() && name.len() <= NAMESPACE_BYTES_MAX && name.bytes().all(accepted) {
        return Ok(());
    }
    let shown: String = name.chars().take(NAMESPACE_BYTES_MAX).collect();
    invalid("namespace", format!("{shown:?}"), format!("1 to {NAMESPACE_BYTES_MAX} of a-z, 0-9, '-' and '_'"))
}

/// A compare-and-swap.
///
/// # Errors
/// The first field that is not accepted.
pub fn cas(request: &CasRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    key(&request.key)?;
    value(&request.value)?;
    idempotency_id(&request.idempotency_id)
}

/// A compare-and-delete; its expected version is never 0, since what is absent cannot be deleted.
///
/// # Errors
/// The first field that is not accepted.
pub fn cas_delete(request: &CasDeleteRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    key(&request.key)?;
    if request.expected_version == 0 {
        return invalid("expected_version", "0", "the version of a record, from 1");
    }
    idempotency_id(&request.idempotency_id)
}

/// A linearizable read.
///
/// # Errors
/// The first field that is not accepted.
pub fn get(request: &GetRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    key(&request.key)
}

/// Linearizable reads: 1 to 256 keys.
///
/// # Errors
/// The first field that is not accepted.
pub fn get_many(request: &GetManyRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    let keys = request.keys.len();
    if !(1..=GET_KEYS_MAX).contains(&keys) {
        return invalid("keys", format!("{keys} keys"), format!("1 to {GET_KEYS_MAX}"));
    }
    request.keys.iter().try_for_each(|asked| key(asked))
}

/// A page of a scan.
///
/// # Errors
/// The first field that is not accepted.
pub fn scan(request: &ScanRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    range_bound("start_key", &request.start_key)?;
    range_bound("end_key", &request.end_key)?;
    match &request.fold {
        Some(fold) if fold.delimiter.is_empty() => invalid("fold.delimiter", "nothing", "at least one byte"),
        Some(fold) => bytes_max("fold.delimiter", fold.delimiter.len(), KEY_BYTES_MAX),
        None => Ok(()),
    }
}

/// A batch: at most 1,024 operations and 8 MiB, each key written once.
///
/// # Errors
/// The first field that is not accepted.
pub fn commit(request: &CommitRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    idempotency_id(&request.idempotency_id)?;
    let operations = request.compares.len() + request.writes.len();
    if operations > BATCH_OPS_MAX {
        return invalid("writes", format!("{operations} operations"), format!("at most {BATCH_OPS_MAX}"));
    }
    request.compares.iter().try_for_each(compare)?;
    request.writes.iter().try_for_each(write)?;
    let compared = |compare: &Compare| compare.key.len() + compare.nothing_under.len();
    let compared: usize = request.compares.iter().map(compared).sum();
    let written: usize = request.writes.iter().map(write_bytes).sum();
    bytes_max("writes", compared + written, BATCH_BYTES_MAX)?;
    written_once(&request.writes)
}

fn compare(compare: &Compare) -> Checked {
    if compare.nothing_under.is_empty() {
        return key(&compare.key);
    }
    if !compare.key.is_empty() || compare.version != 0 {
        return invalid("compares", "a record and a beginning of keys", "one of the two in each compare");
    }
    bytes_max("compares.nothing_under", compare.nothing_under.len(), KEY_BYTES_MAX)
}

fn write(write: &Write) -> Checked {
    key(&write.key)?;
    match &write.op {
        Some(Op::Put(put)) => value(put),
        Some(Op::Delete(true)) => Ok(()),
        _ => invalid("writes.op", "nothing", "a put or a delete"),
    }
}

fn write_bytes(write: &Write) -> usize {
    write.key.len() + if let Some(Op::Put(value)) = &write.op { value.len() } else { 0 }
}

fn written_once(writes: &[Write]) -> Checked {
    let mut keys: Vec<&[u8]> = writes.iter().map(|write| &write.key[..]).collect();
    keys.sort_unstable();
    match keys.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(twice) => invalid(
            "writes.key",
            format!("{:?} twice", String::from_utf8_lossy(twice[0])),
            "each key once in a batch",
        ),
        None => Ok(()),
    }
}

/// A watch.
///
/// # Errors
/// The first field that is not accepted.
pub fn watch(request: &WatchRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    bytes_max("prefix", request.prefix.len(), KEY_BYTES_MAX)
}

/// An eventual write.
///
/// # Errors
/// The first field that is not accepted.
pub fn raw_put(request: &RawPutRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    key(&request.key)?;
    value(&request.value)
}

/// An eventual read.
///
/// # Errors
/// The first field that is not accepted.
pub fn raw_get(request: &RawGetRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    key(&request.key)
}

/// A page of an eventual scan.
///
/// # Errors
/// The first field that is not accepted.
pub fn raw_scan(request: &RawScanRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    range_bound("start_key", &request.start_key)?;
    range_bound("end_key", &request.end_key)
}

/// An eventual delete.
///
/// # Errors
/// The first field that is not accepted.
pub fn raw_delete(request: &RawDeleteRequest) -> Checked {
    namespace(resolve_namespace(&request.namespace))?;
    key(&request.key)
}

/// A new namespace.
///
/// # Errors
/// The first field that is not accepted.
pub fn create_namespace(request: &CreateNamespaceRequest) -> Checked {
    namespace(&request.name)?;
    bytes_max("key_prefix", request.key_prefix.len(), KEY_BYTES_MAX)?;
    match request.mode() {
        NamespaceMode::Unspecified => {
            invalid("mode", request.mode.to_string(), "NAMESPACE_MODE_STRONG or NAMESPACE_MODE_EVENTUAL")
        }
        _ => Ok(()),
    }
}

/// A namespace whose records come from elsewhere.
///
/// # Errors
/// The first field that is not accepted.
pub fn begin_import(request: &BeginImportRequest) -> Checked {
    namespace(&request.namespace)?;
    bytes_max("key_prefix", request.key_prefix.len(), KEY_BYTES_MAX)
}

/// Records or revisions that come from elsewhere.
///
/// # Errors
/// The first field that is not accepted.
pub fn import(request: &ImportRequest) -> Checked {
    namespace(&request.namespace)?;
    for record in &request.records {
        key(&record.key)?;
        value(&record.value)?;
    }
    if !request.records.is_sorted_by(|one, two| one.key < two.key) {
        return invalid("records", "keys out of order", "each key once, in order");
    }
    if !request.revisions.is_sorted_by(|one, two| one.revision < two.revision) {
        return invalid("revisions", "numbers out of order", "each revision once, in order");
    }
    let writes = || request.revisions.iter().flat_map(|revision| &revision.writes);
    writes().try_for_each(write)?;
    request.revisions.iter().try_for_each(|revision| written_once(&revision.writes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_key_and_value_are_accepted_and_one_byte_more_is_not() {
        assert_eq!(key(&[1; KEY_BYTES_MAX]), Ok(()));
        assert_eq!(value(&vec![1; VALUE_BYTES_MAX]), Ok(()));
        let refused = value(&vec![1; VALUE_BYTES_MAX + 1]).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "value: 1048577 bytes is not accepted; accepted: at most 1048576 bytes"
        );
        assert!(key(&[1; KEY_BYTES_MAX + 1]).is_err() && key(&[]).is_err());
    }

    #[test]
    fn key_written_twice_in_a_batch_is_refused() {
        let write = |key: &'static [u8]| Write { key: key.into(), op: Some(Op::Delete(true)) };
        let batch = |writes| CommitRequest { namespace: "n".to_owned(), writes, ..Default::default() };
        assert_eq!(commit(&batch(vec![write(b"b"), write(b"a")])), Ok(()));
        assert_eq!(
            commit(&batch(vec![write(b"b"), write(b"a"), write(b"b")])).unwrap_err().field,
            "writes.key"
        );
    }

    #[test]
    fn compare_is_of_a_record_or_of_a_beginning() {
        let checked = |key: &'static [u8], version, nothing_under: &'static [u8]| {
            let compares = vec![Compare { key: key.into(), version, nothing_under: nothing_under.into() }];
            commit(&CommitRequest { namespace: "n".to_owned(), compares, ..Default::default() })
        };
        assert_eq!(checked(b"a", 3, b""), Ok(()));
        assert_eq!(checked(b"", 0, b"a/"), Ok(()));
        for (key, version, under) in [(&b""[..], 0, &b""[..]), (b"a", 0, b"a/"), (b"", 3, b"a/")] {
            assert!(checked(key, version, under).is_err(), "{key:?} {version} {under:?}");
        }
    }

    #[test]
    fn delete_of_an_absent_record_is_refused() {
        let request = CasDeleteRequest { key: "k".into(), namespace: "n".to_owned(), ..Default::default() };
        assert_eq!(cas_delete(&request).unwrap_err().field, "expected_version");
    }
}
