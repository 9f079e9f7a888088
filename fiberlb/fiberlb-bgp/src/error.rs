//! Session errors. They go on with "the router".

use crate::{family::Family, notification::Notification};

/// Why a session is over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    /// The router has ended it.
    #[error("{0}")]
    Told(Notification),
    /// It is not the one that was expected.
    #[error("the peer is in AS {found}, expected {expected}")]
    OtherAs {
        /// Its autonomous system.
        found: u32,
        /// The one that was expected.
        expected: u32,
    },
    /// Its greeting cannot be accepted.
    #[error("{0}")]
    Unacceptable(&'static str),
    /// It has said nothing for the hold time.
    #[error("no message from the peer for {0} s")]
    Silence(u64),
    /// It has sent what cannot be understood, or what has no place there.
    #[error("invalid message from the peer (BGP error {}/{})", _0.code, _0.subcode)]
    Nonsense(Notification),
    /// The speaker itself has ended it.
    #[error("this node closed the session")]
    Closed,
}

/// Why a router that listens is not told some addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MissingCapability {
    /// It has not turned them on for this session.
    #[error("the peer does not accept {0} routes from this node")]
    Untaken(Family),
    /// Packets would not know where to go.
    #[error("this node has no {0} next hop on the peer's network")]
    NoNextHop(Family),
}
