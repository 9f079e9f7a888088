//! State format versions and their compatibility.
//!
//! A state has a *format*, a number that is part of it: all replicas have it, at the same place in the log. What a
//! command does to the state may depend on it and on nothing else that differs between two versions of the program, so
//! that replicas of both stay alike while a cluster is upgraded. The host raises the format with a command of its own
//! once every member knows the new one.
//!
//! # Invariants
//! - A format is never lowered, and a program that does not know it neither opens the state nor applies the command.
//! - The command that raises it is no protobuf message (none begins with a zero), so a program from before there were
//!   formats, which would pass over a command that it does not know, stops there as well.

use bytes::Bytes;

use crate::{
    EngineError, RegionId,
    codec::take_u32,
    engine::{Engine, META},
    region::format_key,
};

/// The format of a state that says none.
pub const FIRST: u32 = 1;

/// The newest format that this program knows. Format 3 stores a digest of the request with each idempotency id.
pub const NEWEST: u32 = 3;

/// What the command begins with.
const MARK: u8 = 0;

/// The command that raises a state's format.
pub fn raise(to: u32) -> Bytes {
    [&[MARK][..], &to.to_be_bytes()].concat().into()
}

/// The format to which an encoded command raises the state's; `None`: it is another command.
pub fn raised_by(command: &[u8]) -> Option<u32> {
    let (mark, number) = command.split_first()?;
    (*mark == MARK).then(|| number.try_into().map_or(u32::MAX, u32::from_be_bytes))
}

/// The first format in which rows are written as they are in this one, once history has stayed behind: a state of that
/// format or a later one can take them over.
fn rows_since(format: u32) -> u32 {
    // Earlier formats ignore the digest that format 3 appends to an idempotency id's row.
    if format <= 3 { FIRST } else { format }
}

/// Refuses a saved snapshot, whose format's row this is, if a state of format `own` cannot take over its rows.
pub(crate) fn takes(own: u32, saved: &[u8]) -> Result<(), EngineError> {
    let (saved, _) = take_u32(saved, "format")?;
    if rows_since(saved) <= own { Ok(()) } else { Err(EngineError::NewerSnapshot { saved, own }) }
}

/// Refuses a format that this program does not know.
pub(crate) fn known(format: u32) -> Result<u32, EngineError> {
    if format <= NEWEST { Ok(format) } else { Err(EngineError::Format { found: format, newest: NEWEST }) }
}

/// The format of a region's state.
pub(crate) fn read(engine: &Engine, region: RegionId) -> Result<u32, EngineError> {
    match engine.db.get_cf(engine.family(META)?, format_key(region))? {
        Some(row) => known(take_u32(&row, "format")?.0),
        None => Ok(FIRST),
    }
}

#[cfg(test)]
mod tests {
    use flaredb_proto::v1::FlareRequest;
    use prost::Message as _;

    use super::*;

    #[test]
    fn command_is_known_again_and_is_no_protobuf_message() {
        for format in [1, NEWEST, u32::MAX] {
            let command = raise(format);
            assert_eq!(raised_by(&command), Some(format));
            FlareRequest::decode(command).unwrap_err();
        }
        assert_eq!(raised_by(b""), None);
        assert_eq!(raised_by(b"\x0a\x00"), None);
        assert_eq!(raised_by(b"\x00\x02"), Some(u32::MAX), "a damaged one is known by no program");
    }

    #[test]
    fn saved_rows_are_taken_where_they_are_known() {
        takes(FIRST, &2_u32.to_be_bytes()).unwrap();
        takes(FIRST, &3_u32.to_be_bytes()).unwrap();
        let newer = takes(NEWEST, &(NEWEST + 1).to_be_bytes()).unwrap_err();
        assert!(newer.to_string().ends_with("upgrade all of its nodes first"), "{newer}");
    }
}
