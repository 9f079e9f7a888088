//! Converts IDs and timestamps to and from EC2's formats.
//!
//! An EC2 ID is a type prefix followed by the resource's UUID, such as `i-` and 32 hex digits, so it converts
//! back without a lookup table. Any other string is treated as a name.

use photon_projects::keystone::date;
use uuid::Uuid;

pub(super) const INSTANCE: &str = "i";
pub(super) const VOLUME: &str = "vol";
pub(super) const IMAGE: &str = "ami";
pub(super) const KEY_PAIR: &str = "key";
pub(super) const PORT: &str = "eni";
/// An EC2 subnet corresponds to a PrismNET network.
pub(super) const NETWORK: &str = "subnet";
pub(super) const SECURITY_GROUP: &str = "sg";
pub(super) const GROUP: &str = "pg";
/// A set of instances launched by one request.
pub(super) const RESERVATION: &str = "r";

/// Formats a UUID as an EC2 ID. Returns an empty string if `id` is not a UUID.
pub(super) fn to_ec2(kind: &str, id: &str) -> String {
    match id.parse::<Uuid>() {
        Ok(id) => format!("{kind}-{}", id.simple()),
        Err(_error) => String::new(),
    }
}

/// Converts an EC2 ID to a UUID string. Other strings are returned unchanged.
pub(super) fn from_ec2(kind: &str, text: &str) -> String {
    let digits = text.strip_prefix(kind).and_then(|rest| rest.strip_prefix('-'));
    let id = digits.and_then(|digits| Uuid::try_parse(digits).ok());
    id.map_or_else(|| text.to_owned(), |id| id.to_string())
}

/// Formats a Unix time as ISO 8601, truncated to seconds.
pub(super) fn timestamp(unix_ms: i64) -> String {
    format!("{}.000Z", date(u64::try_from(unix_ms).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips() {
        let id = "0193f2b4-5c6d-7e8f-9a0b-1c2d3e4f5a6b";
        let ec2_id = to_ec2(INSTANCE, id);
        assert_eq!(ec2_id, "i-0193f2b45c6d7e8f9a0b1c2d3e4f5a6b");
        assert_eq!((from_ec2(INSTANCE, &ec2_id).as_str(), from_ec2(INSTANCE, id).as_str()), (id, id));
        // IDs of another type, real AWS IDs and names pass through unchanged.
        for other in ["vol-0193f2b45c6d7e8f9a0b1c2d3e4f5a6b", "i-0123456789abcdef0", "i-am", "web"] {
            assert_eq!(from_ec2(INSTANCE, other), other);
        }
        assert_eq!(
            (to_ec2(IMAGE, ""), timestamp(1_500)),
            (String::new(), "1970-01-01T00:00:01.000Z".to_owned())
        );
    }
}
