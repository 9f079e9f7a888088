//! Deprecated aliases for names from earlier releases.

use std::net::{IpAddr, SocketAddr};

use crate::{JoinError, JoinRequest, JoinResponse, JoinToken, join_service_address, request_admission};

/// Former name of [`request_admission`].
#[deprecated(note = "use `request_admission`")]
pub fn ask(token: &JoinToken, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    request_admission(token, request)
}

/// Former name of [`join_service_address`].
#[deprecated(note = "use `join_service_address`")]
pub fn reached_at(address: IpAddr) -> SocketAddr {
    join_service_address(address)
}

// The API check skips hidden names.
const _: Option<(&crate::Papers, &crate::PapersError, &crate::AskError)> = None;
