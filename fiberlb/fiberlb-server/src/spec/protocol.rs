//! Validates pool protocols.

use fiberlb_proto::v1;

use super::{Invalid, fixed};
use crate::metadata::records::PoolProtocol;

/// What the members of a pool speak. That stays as it was when the pool was created.
pub(super) fn of_pool(wanted: i32, before: Option<PoolProtocol>) -> Result<PoolProtocol, Invalid> {
    let wanted = match v1::PoolProtocol::try_from(wanted) {
        Ok(v1::PoolProtocol::Unspecified) => None,
        Ok(v1::PoolProtocol::Http) => Some(PoolProtocol::Http),
        Ok(v1::PoolProtocol::H2) => Some(PoolProtocol::H2),
        Ok(v1::PoolProtocol::Tcp) => Some(PoolProtocol::Tcp),
        Ok(v1::PoolProtocol::Udp) => Some(PoolProtocol::Udp),
        Err(_unknown) => return Err(Invalid::new("protocol", wanted, "HTTP, H2, TCP or UDP")),
    };
    match before {
        Some(before) => fixed("protocol", wanted, before).map(|()| before),
        None => Ok(wanted.unwrap_or(PoolProtocol::Http)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_of_a_pool_stays() {
        let [http, h2] = [v1::PoolProtocol::Http, v1::PoolProtocol::H2].map(i32::from);
        assert_eq!(of_pool(0, None), Ok(PoolProtocol::Http));
        assert_eq!(of_pool(h2, None), Ok(PoolProtocol::H2));
        assert_eq!(of_pool(0, Some(PoolProtocol::H2)), Ok(PoolProtocol::H2));
        assert!(of_pool(http, Some(PoolProtocol::H2)).is_err() && of_pool(7, None).is_err());
    }
}
