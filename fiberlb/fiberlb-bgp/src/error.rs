//! Session errors.

use crate::{family::Family, notification::Notification};

/// The reason why a session ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    /// The router sent a NOTIFICATION.
    #[error("{0}")]
    Told(Notification),
    /// The router is in an unexpected autonomous system.
    #[error("the peer is in AS {found}, expected {expected}")]
    OtherAs {
        /// The AS number in the router's OPEN message.
        found: u32,
        /// The configured AS number.
        expected: u32,
    },
    /// The router's OPEN message has an unacceptable parameter.
    #[error("{0}")]
    Unacceptable(&'static str),
    /// The hold timer expired, after this many seconds without a message.
    #[error("no message from the peer for {0} s")]
    Silence(u64),
    /// The router sent a malformed or unexpected message.
    #[error("invalid message from the peer (BGP error {}/{})", _0.code, _0.subcode)]
    Nonsense(Notification),
    /// The local speaker closed the session.
    #[error("this node closed the session")]
    Closed,
}

/// The reason why an established session cannot advertise an address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MissingCapability {
    /// The router has not enabled the family for this session.
    #[error("the peer does not accept {0} routes from this node")]
    Untaken(Family),
    /// The speaker has no next hop for the family.
    #[error("this node has no {0} next hop on the peer's network")]
    NoNextHop(Family),
}
