//! Client-side validation by the rules of `flaredb_proto::validate`, with separate errors for sizes.

use flaredb_proto::{
    limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX},
    v1::{CommitRequest, write::Op},
    validate::InvalidField,
};

use crate::Error;

/// Checks a record's key and value against the size limits.
pub(crate) fn sizes(key: &[u8], value: &[u8]) -> Result<(), Error> {
    check_limit("key", key.len(), KEY_BYTES_MAX)?;
    check_limit("value", value.len(), VALUE_BYTES_MAX)
}

/// Validates a batch: size limits first, then the rules shared with the server.
pub(crate) fn batch(request: &CommitRequest) -> Result<(), Error> {
    check_limit("operations", request.compares.len() + request.writes.len(), BATCH_OPS_MAX)?;
    let mut bytes = 0;
    for compare in &request.compares {
        sizes(&compare.key, b"")?;
        bytes += compare.key.len();
    }
    for write in &request.writes {
        let value = if let Some(Op::Put(value)) = &write.op { &value[..] } else { b"" };
        sizes(&write.key, value)?;
        bytes += write.key.len() + value.len();
    }
    check_limit("batch", bytes, BATCH_BYTES_MAX)?;
    from_validation(flaredb_proto::validate::commit(request))
}

/// Converts the result of a `flaredb_proto::validate` rule to the client's error type.
pub(crate) fn from_validation(result: Result<(), InvalidField>) -> Result<(), Error> {
    result.map_err(Error::from)
}

fn check_limit(what: &'static str, found: usize, accepted: usize) -> Result<(), Error> {
    if found > accepted { Err(Error::TooLarge { what, found, accepted }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use flaredb_proto::v1::Write;

    use super::*;

    fn put(key: String, bytes: usize) -> Write {
        Write { key: key.into(), op: Some(Op::Put(vec![0; bytes].into())) }
    }

    fn check_writes(writes: Vec<Write>) -> Result<(), Error> {
        batch(&CommitRequest { namespace: "n".to_owned(), writes, ..Default::default() })
    }

    #[test]
    fn batch_limits_are_inclusive() {
        assert!(check_writes(vec![put("k".to_owned(), VALUE_BYTES_MAX)]).is_ok());
        let error = check_writes(vec![put("k".to_owned(), VALUE_BYTES_MAX + 1)]).unwrap_err();
        assert_eq!(error.to_string(), "value: 1048577 is too large; accepted: at most 1048576");
        let puts = |count: usize, bytes| (0..count).map(|number| put(number.to_string(), bytes)).collect();
        assert!(check_writes(puts(BATCH_OPS_MAX, 1)).is_ok());
        assert!(matches!(
            check_writes(puts(BATCH_OPS_MAX + 1, 1)),
            Err(Error::TooLarge { what: "operations", .. })
        ));
        assert!(matches!(check_writes(puts(9, VALUE_BYTES_MAX)), Err(Error::TooLarge { what: "batch", .. })));
    }

    #[test]
    fn batch_that_writes_a_key_twice_is_invalid() {
        assert!(matches!(
            check_writes(vec![put("k".to_owned(), 1), put("k".to_owned(), 1)]),
            Err(Error::Invalid { .. })
        ));
    }
}
