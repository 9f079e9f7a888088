//! Deprecated aliases for names from earlier releases.

/// The former name of [`crate::frames::HEARTBEAT_ETHER_TYPE`].
#[deprecated(note = "use `HEARTBEAT_ETHER_TYPE`")]
pub const BEATS: u16 = crate::frames::HEARTBEAT_ETHER_TYPE;
