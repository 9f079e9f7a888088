//! Project quotas, and the resources that block deleting a project.

use photon_records::Countable;

use crate::metadata::keys::Kind;

/// A project's resource counts and limits.
pub(crate) type QuotaUsage = photon_records::QuotaUsage<Kind>;

/// The reason why a project cannot allocate a resource or cannot be closed.
pub(crate) type QuotaError = photon_records::QuotaError<Kind>;

/// The resources that carry traffic. A project without any of them can be closed. Groups have no effect on
/// their own and are deleted with the project.
pub(crate) const DELETION_BLOCKERS: [Kind; 4] = [Kind::Network, Kind::Port, Kind::Router, Kind::FloatingIp];

/// Returns a kind's quota name, which is the same as in Neutron.
pub(crate) fn resource_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Network => "network",
        Kind::Subnet => "subnet",
        Kind::Port => "port",
        Kind::Group => "security_group",
        Kind::Rule => "security_group_rule",
        Kind::AddressGroup => "address_group",
        Kind::Router => "router",
        Kind::FloatingIp => "floatingip",
    }
}

impl Countable for Kind {
    fn name(self) -> &'static str {
        resource_name(self)
    }

    fn word(self) -> &'static str {
        Self::display_name(self)
    }

    fn usual_max(self) -> u64 {
        match self {
            Self::Network | Self::Subnet | Self::Group | Self::AddressGroup | Self::FloatingIp => 1_000,
            Self::Port => 10_000,
            Self::Rule => 100_000,
            Self::Router => 100,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_closes_only_without_blockers_and_then_rejects_allocations() {
        let mut usage = QuotaUsage::default();
        usage.allocate(Kind::Group, 1).unwrap();
        usage.allocate(Kind::Network, 1).unwrap();
        let error = usage.close(&DELETION_BLOCKERS).unwrap_err();
        assert_eq!(error.to_string(), "the project has 1 network, which must be deleted first");
        usage.release(Kind::Network, 1);
        usage.close(&DELETION_BLOCKERS).unwrap();
        assert_eq!(usage.allocate(Kind::Network, 1), Err(QuotaError::Closed));
    }

    /// Records written by earlier versions must stay readable.
    #[test]
    fn quota_record_encoding_is_stable() {
        let mut usage = QuotaUsage::default();
        usage.allocate(Kind::Port, 2).unwrap();
        usage.limit(Kind::Group, 7);
        let encoded = metadata_store::encode(&usage).unwrap();
        let expected = r#"{"kind":"Project","schema":1,"record":{"stocks":{"port":{"count":2},"security_group":{"count":0,"limit":7}}}}"#;
        assert_eq!(String::from_utf8(encoded.to_vec()).unwrap(), expected);
    }
}
