//! State format versions and their compatibility.
//!
//! The *format* is a version number in the replicated state, so all replicas change it at the same log index.
//! A command's effect may depend on the format but not on the running release, which keeps replicas identical
//! during a rolling upgrade. The embedding server raises the format with a dedicated command once every
//! member supports the new one.
//!
//! # Invariants
//! - The format is never lowered. A release that does not support it neither opens the state nor applies the
//!   command.
//! - The command starts with a zero byte, which is invalid protobuf. Releases that predate formats, which
//!   would skip an unknown command, therefore stop at it too.

use bytes::Bytes;

use crate::{
    EngineError, RegionId,
    codec::take_u32,
    engine::{Engine, META},
    region::format_key,
};

/// The format of a state that has no format row.
pub const FIRST: u32 = 1;

/// The newest format that this release supports. Format 3 stores a digest of the request with each
/// idempotency id.
pub const NEWEST: u32 = EXPIRY;

/// The format that adds the namespaces of projects, and changes of quotas.
pub const PROJECTS: u32 = 4;

/// The format that adds records with a time to live.
pub const EXPIRY: u32 = 5;

/// The first byte of a raise command.
const RAISE_MARKER: u8 = 0;

/// Encodes the command that raises the state's format.
pub fn raise(to: u32) -> Bytes {
    [&[RAISE_MARKER][..], &to.to_be_bytes()].concat().into()
}

/// Returns the target format of an encoded raise command, or `None` for any other command.
pub fn raised_by(command: &[u8]) -> Option<u32> {
    let (marker, number) = command.split_first()?;
    (*marker == RAISE_MARKER).then(|| number.try_into().map_or(u32::MAX, u32::from_be_bytes))
}

/// Returns the oldest format that can restore rows written in `format`. History is not restored, so it does
/// not count.
fn oldest_compatible(format: u32) -> u32 {
    // Earlier formats ignore the digest that format 3 appends to an idempotency id's row. Format 4 adds
    // commands, but no kind of row. The rows of format 5 are checked with their namespace.
    if format <= EXPIRY { FIRST } else { format }
}

/// Checks that a state in format `own` can restore a snapshot whose format row is `saved`.
pub(crate) fn check_restorable(own: u32, saved: &[u8]) -> Result<(), EngineError> {
    let (saved, _) = take_u32(saved, "format")?;
    if oldest_compatible(saved) <= own { Ok(()) } else { Err(EngineError::NewerSnapshot { saved, own }) }
}

pub(crate) fn check_supported(format: u32) -> Result<u32, EngineError> {
    if format <= NEWEST { Ok(format) } else { Err(EngineError::Format { found: format, newest: NEWEST }) }
}

/// The format of a region's state.
pub(crate) fn read(engine: &Engine, region: RegionId) -> Result<u32, EngineError> {
    match engine.db.get_cf(engine.family(META)?, format_key(region))? {
        Some(row) => check_supported(take_u32(&row, "format")?.0),
        None => Ok(FIRST),
    }
}

#[cfg(test)]
mod tests {
    use flaredb_proto::v1::FlareRequest;
    use prost::Message as _;

    use super::*;

    #[test]
    fn raise_command_round_trips_and_is_not_protobuf() {
        for format in [1, NEWEST, u32::MAX] {
            let command = raise(format);
            assert_eq!(raised_by(&command), Some(format));
            FlareRequest::decode(command).unwrap_err();
        }
        assert_eq!(raised_by(b""), None);
        assert_eq!(raised_by(b"\x0a\x00"), None);
        assert_eq!(
            raised_by(b"\x00\x02"),
            Some(u32::MAX),
            "a malformed command must map to an unsupported format"
        );
    }

    #[test]
    fn only_compatible_snapshot_formats_are_restorable() {
        check_restorable(FIRST, &2_u32.to_be_bytes()).unwrap();
        check_restorable(FIRST, &3_u32.to_be_bytes()).unwrap();
        let error = check_restorable(NEWEST, &(NEWEST + 1).to_be_bytes()).unwrap_err();
        assert!(error.to_string().ends_with("upgrade all of its nodes first"), "{error}");
    }
}
