//! Validates pool protocols.

use fiberlb_proto::v1;

use super::{InvalidField, ensure_unchanged};
use crate::metadata::records::PoolProtocol;

/// Validates a pool's protocol, which can change only between the versions of HTTP.
pub(super) fn pool_protocol(
    requested: i32,
    current: Option<PoolProtocol>,
) -> Result<PoolProtocol, InvalidField> {
    let requested = match v1::PoolProtocol::try_from(requested) {
        Ok(v1::PoolProtocol::Unspecified) => None,
        Ok(v1::PoolProtocol::Http) => Some(PoolProtocol::Http),
        Ok(v1::PoolProtocol::H2) => Some(PoolProtocol::H2),
        Ok(v1::PoolProtocol::Tcp) => Some(PoolProtocol::Tcp),
        Ok(v1::PoolProtocol::Udp) => Some(PoolProtocol::Udp),
        Err(_unknown) => return Err(InvalidField::new("protocol", requested, "HTTP, H2, TCP or UDP")),
    };
    let is_http = |protocol| matches!(protocol, PoolProtocol::Http | PoolProtocol::H2);
    match current {
        Some(current) if is_http(current) && requested.is_some_and(is_http) => {
            Ok(requested.unwrap_or(current))
        }
        Some(current) => ensure_unchanged("protocol", requested, current).map(|()| current),
        None => Ok(requested.unwrap_or(PoolProtocol::Http)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_protocol_changes_only_within_http() {
        let http = i32::from(v1::PoolProtocol::Http);
        let h2 = i32::from(v1::PoolProtocol::H2);
        assert_eq!(pool_protocol(0, None), Ok(PoolProtocol::Http));
        assert_eq!(pool_protocol(h2, None), Ok(PoolProtocol::H2));
        assert_eq!(pool_protocol(0, Some(PoolProtocol::H2)), Ok(PoolProtocol::H2));
        assert_eq!(pool_protocol(http, Some(PoolProtocol::H2)), Ok(PoolProtocol::Http));
        assert!(pool_protocol(http, Some(PoolProtocol::Tcp)).is_err() && pool_protocol(7, None).is_err());
    }
}
