//! Validates requests against the [limits](crate::limits): in clients before sending, in the server before
//! proposing, and in the embedded store. Each function reports the first invalid field.
//!
//! Checks that depend on the state, such as whether the namespace exists or a key has its prefix, are made
//! elsewhere.

use crate::{
    limits::{
        BATCH_BYTES_MAX, BATCH_OPS_MAX, GET_KEYS_MAX, IDEMPOTENCY_ID_BYTES_MAX, KEY_BYTES_MAX,
        NAMESPACE_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX,
    },
    resolve_namespace, split_project_namespace,
    v1::{
        BeginImportRequest, CasDeleteRequest, CasRequest, CommitRequest, Compare, CreateNamespaceRequest,
        GetManyRequest, GetRequest, ImportRequest, NamespaceMode, RawDeleteRequest, RawGetRequest,
        RawPutRequest, RawScanRequest, ScanRequest, WatchRequest, Write, write::Op,
    },
};

/// An invalid request field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub struct InvalidField {
    /// The field's name.
    pub field: &'static str,
    /// A description of the rejected value.
    pub found: String,
    /// A description of the accepted values.
    pub accepted: String,
}

type ValidationResult = Result<(), InvalidField>;

fn invalid(field: &'static str, found: impl Into<String>, accepted: impl Into<String>) -> ValidationResult {
    Err(InvalidField { field, found: found.into(), accepted: accepted.into() })
}

fn check_size(field: &'static str, bytes: usize, max: usize) -> ValidationResult {
    if bytes > max {
        invalid(field, format!("{bytes} bytes"), format!("at most {max} bytes"))
    } else {
        Ok(())
    }
}

/// Checks that a key has 1 to 4,096 bytes.
pub fn key(key: &[u8]) -> ValidationResult {
    if key.is_empty() {
        return invalid("key", "an empty key", format!("1 to {KEY_BYTES_MAX} bytes"));
    }
    check_size("key", key.len(), KEY_BYTES_MAX)
}

/// Checks that a value is at most 1 MiB.
pub fn value(value: &[u8]) -> ValidationResult {
    check_size("value", value.len(), VALUE_BYTES_MAX)
}

/// Checks that an idempotency ID has at most 64 bytes.
pub fn idempotency_id(id: &[u8]) -> ValidationResult {
    check_size("idempotency_id", id.len(), IDEMPOTENCY_ID_BYTES_MAX)
}

/// Validates a range bound, which may be empty or one byte longer than a key.
fn range_bound(field: &'static str, bound: &[u8]) -> ValidationResult {
    check_size(field, bound.len(), KEY_BYTES_MAX + 1)
}

/// Validates a namespace name: 1 to 63 lower-case letters, digits, `-` and `_`.
pub fn namespace(name: &str) -> ValidationResult {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if !name.is_empty() && name.len() <= NAMESPACE_BYTES_MAX && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let truncated_name: String = name.chars().take(NAMESPACE_BYTES_MAX).collect();
    invalid(
        "namespace",
        format!("{truncated_name:?}"),
        format!("1 to {NAMESPACE_BYTES_MAX} of a-z, 0-9, '-' and '_'"),
    )
}

/// Validates a reference to an existing namespace: a name, or `PROJECT_ID/NAME`.
pub fn namespace_reference(reference: &str) -> ValidationResult {
    let Some((project_id, name)) = split_project_namespace(reference) else { return namespace(reference) };
    namespace(project_id)?;
    namespace(name)
}

/// Validates a compare-and-swap request.
pub fn cas(request: &CasRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    key(&request.key)?;
    value(&request.value)?;
    idempotency_id(&request.idempotency_id)
}

/// Validates a compare-and-delete request. The expected version must not be 0, because an absent record
/// cannot be deleted.
pub fn cas_delete(request: &CasDeleteRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    key(&request.key)?;
    if request.expected_version == 0 {
        return invalid("expected_version", "0", "the version of a record, from 1");
    }
    idempotency_id(&request.idempotency_id)
}

/// Validates a linearizable read.
pub fn get(request: &GetRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    key(&request.key)
}

/// Validates a linearizable read of 1 to 256 keys.
pub fn get_many(request: &GetManyRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    let keys = request.keys.len();
    if !(1..=GET_KEYS_MAX).contains(&keys) {
        return invalid("keys", format!("{keys} keys"), format!("1 to {GET_KEYS_MAX}"));
    }
    request.keys.iter().try_for_each(|requested_key| key(requested_key))
}

/// Validates a scan request.
pub fn scan(request: &ScanRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    range_bound("start_key", &request.start_key)?;
    range_bound("end_key", &request.end_key)?;
    match &request.fold {
        Some(fold) if fold.delimiter.is_empty() => invalid("fold.delimiter", "nothing", "at least one byte"),
        Some(fold) => check_size("fold.delimiter", fold.delimiter.len(), KEY_BYTES_MAX),
        None => Ok(()),
    }
}

/// Validates the time to live of each write. Only a put may have one.
pub fn ttls(writes: &[Write], ttls_ms: &[u64]) -> ValidationResult {
    for (write, ttl_ms) in writes.iter().zip(ttls_ms) {
        if *ttl_ms > TTL_MS_MAX {
            return invalid(
                "ttl_ms",
                ttl_ms.to_string(),
                format!("at most {TTL_MS_MAX}, which is ten years"),
            );
        }
        if *ttl_ms > 0 && !matches!(write.op, Some(Op::Put(_))) {
            return invalid("ttl_ms", "a time to live for a delete", "0, or a put");
        }
    }
    Ok(())
}

/// Validates a batch: at most 1,024 operations and 8 MiB, with no key written twice.
pub fn commit(request: &CommitRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    idempotency_id(&request.idempotency_id)?;
    let operations = request.compares.len() + request.writes.len();
    if operations > BATCH_OPS_MAX {
        return invalid("writes", format!("{operations} operations"), format!("at most {BATCH_OPS_MAX}"));
    }
    request.compares.iter().try_for_each(compare)?;
    request.writes.iter().try_for_each(write)?;
    let compare_size = |compare: &Compare| compare.key.len() + compare.nothing_under.len();
    let compares_bytes: usize = request.compares.iter().map(compare_size).sum();
    let writes_bytes: usize = request.writes.iter().map(write_bytes).sum();
    check_size("writes", compares_bytes + writes_bytes, BATCH_BYTES_MAX)?;
    check_unique_keys(&request.writes)
}

fn compare(compare: &Compare) -> ValidationResult {
    if compare.nothing_under.is_empty() {
        return key(&compare.key);
    }
    if !compare.key.is_empty() || compare.version != 0 {
        return invalid("compares", "both a key and a prefix", "one of the two in each compare");
    }
    check_size("compares.nothing_under", compare.nothing_under.len(), KEY_BYTES_MAX)
}

fn write(write: &Write) -> ValidationResult {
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

fn check_unique_keys(writes: &[Write]) -> ValidationResult {
    let mut keys: Vec<&[u8]> = writes.iter().map(|write| &write.key[..]).collect();
    keys.sort_unstable();
    match keys.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(duplicate) => invalid(
            "writes.key",
            format!("{:?} twice", String::from_utf8_lossy(duplicate[0])),
            "each key once in a batch",
        ),
        None => Ok(()),
    }
}

/// Validates a watch request.
pub fn watch(request: &WatchRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    check_size("prefix", request.prefix.len(), KEY_BYTES_MAX)
}

/// Validates an eventual write.
pub fn raw_put(request: &RawPutRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    key(&request.key)?;
    value(&request.value)
}

/// Validates an eventual read.
pub fn raw_get(request: &RawGetRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    key(&request.key)
}

/// Validates an eventual scan request.
pub fn raw_scan(request: &RawScanRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    range_bound("start_key", &request.start_key)?;
    range_bound("end_key", &request.end_key)
}

/// Validates an eventual delete.
pub fn raw_delete(request: &RawDeleteRequest) -> ValidationResult {
    namespace_reference(resolve_namespace(&request.namespace))?;
    key(&request.key)
}

/// Validates a request to create a namespace.
pub fn create_namespace(request: &CreateNamespaceRequest) -> ValidationResult {
    namespace(&request.name)?;
    check_size("key_prefix", request.key_prefix.len(), KEY_BYTES_MAX)?;
    match request.mode() {
        NamespaceMode::Unspecified => {
            invalid("mode", request.mode.to_string(), "NAMESPACE_MODE_STRONG or NAMESPACE_MODE_EVENTUAL")
        }
        _ => Ok(()),
    }
}

/// Validates a request to start importing a namespace.
pub fn begin_import(request: &BeginImportRequest) -> ValidationResult {
    namespace(&request.namespace)?;
    check_size("key_prefix", request.key_prefix.len(), KEY_BYTES_MAX)
}

/// Validates imported records and revisions, which must be sorted and unique.
pub fn import(request: &ImportRequest) -> ValidationResult {
    namespace(&request.namespace)?;
    for record in &request.records {
        key(&record.key)?;
        value(&record.value)?;
    }
    if !request.records.is_sorted_by(|left, right| left.key < right.key) {
        return invalid("records", "keys out of order", "each key once, in order");
    }
    if !request.revisions.is_sorted_by(|left, right| left.revision < right.revision) {
        return invalid("revisions", "numbers out of order", "each revision once, in order");
    }
    let writes = || request.revisions.iter().flat_map(|revision| &revision.writes);
    writes().try_for_each(write)?;
    request.revisions.iter().try_for_each(|revision| check_unique_keys(&revision.writes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_and_value_limits_are_inclusive() {
        assert_eq!(key(&[1; KEY_BYTES_MAX]), Ok(()));
        assert_eq!(value(&vec![1; VALUE_BYTES_MAX]), Ok(()));
        let error = value(&vec![1; VALUE_BYTES_MAX + 1]).unwrap_err();
        assert_eq!(
            error.to_string(),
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
    fn compare_takes_either_key_or_prefix() {
        let validate = |key: &'static [u8], version, nothing_under: &'static [u8]| {
            let compares = vec![Compare { key: key.into(), version, nothing_under: nothing_under.into() }];
            commit(&CommitRequest { namespace: "n".to_owned(), compares, ..Default::default() })
        };
        assert_eq!(validate(b"a", 3, b""), Ok(()));
        assert_eq!(validate(b"", 0, b"a/"), Ok(()));
        for (key, version, prefix) in [(&b""[..], 0, &b""[..]), (b"a", 0, b"a/"), (b"", 3, b"a/")] {
            assert!(validate(key, version, prefix).is_err(), "{key:?} {version} {prefix:?}");
        }
    }

    #[test]
    fn delete_of_an_absent_record_is_refused() {
        let request = CasDeleteRequest { key: "k".into(), namespace: "n".to_owned(), ..Default::default() };
        assert_eq!(cas_delete(&request).unwrap_err().field, "expected_version");
    }
}
