//! Deprecated aliases for released names.

use std::net::IpAddr;

use uuid::Uuid;

/// The former name of [`crate::rows::NextHop`].
#[deprecated(note = "use `NextHop`")]
pub use crate::rows::NextHop as Way;
use crate::{Chunk, Fabric, Ip, PersistentMap};

/// The former name of [`crate::examples::NODES`].
#[cfg(any(test, feature = "examples"))]
#[deprecated(note = "use `NODES`")]
pub const MACHINES: [IpAddr; 3] = crate::examples::NODES;

/// The former name of [`crate::examples::local_state`].
#[cfg(any(test, feature = "examples"))]
#[deprecated(note = "use `local_state`")]
pub fn here(fabric: &Fabric, node: IpAddr) -> crate::LocalState {
    crate::examples::local_state(fabric, node)
}

impl Fabric {
    /// The former name of [`Self::translated_addresses`].
    #[deprecated(note = "use `translated_addresses`")]
    pub fn ends(&self, from: Uuid, ip: &Ip) -> Option<(IpAddr, IpAddr)> {
        self.translated_addresses(from, ip)
    }
}

impl<T> PersistentMap<T> {
    /// The former name of [`Self::ptr_eq`].
    #[deprecated(note = "use `ptr_eq`")]
    pub fn is(&self, other: &Self) -> bool {
        self.ptr_eq(other)
    }

    /// The former name of [`Self::chunks`].
    #[deprecated(note = "use `chunks`")]
    pub fn sheets(&self) -> &[Chunk<T>] {
        self.chunks()
    }
}
