//! Session errors. They go on with "the router".

use crate::{family::Family, notification::Notification};

/// Why a session is over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    /// The router has ended it.
    #[error("{0}")]
    Told(Notification),
    /// It is not the one that was expected.
    #[error("it is in AS {found}, and {expected} was expected")]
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
    #[error("nothing was heard of it for {0} s")]
    Silence(u64),
    /// It has sent what cannot be understood, or what has no place there.
    #[error("it sends what makes no sense to this machine (BGP error {}/{})", _0.code, _0.subcode)]
    Nonsense(Notification),
    /// The speaker itself has ended it.
    #[error("this machine has ended the session")]
    Closed,
}

/// Why a router that listens is not told some addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MissingCapability {
    /// It has not turned them on for this session.
    #[error("it takes no addresses of {0} from this machine")]
    Untaken(Family),
    /// Packets would not know where to go.
    #[error("this machine has no address of {0} in its network, where it could send clients")]
    NoNextHop(Family),
}
