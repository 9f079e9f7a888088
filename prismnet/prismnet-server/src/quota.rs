//! Project quotas, and the resources that block deleting a project.

use photon_records::Countable;

use crate::metadata::keys::Kind;

/// What a project has, and may have.
pub(crate) type QuotaUsage = photon_records::QuotaUsage<Kind>;

/// Why a project does not get something, or is not closed.
pub(crate) type QuotaError = photon_records::QuotaError<Kind>;

/// What packets pass. A project that has none of these can be closed; groups alone do nothing, and go with the project.
pub(crate) const DELETION_BLOCKERS: [Kind; 4] = [Kind::Network, Kind::Port, Kind::Router, Kind::FloatingIp];

/// What a kind is called in quotas, as in Neutron's.
pub(crate) fn resource(kind: Kind) -> &'static str {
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
        resource(self)
    }

    fn word(self) -> &'static str {
        Self::word(self)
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
    fn closed_project_had_nothing_and_gets_nothing() {
        let mut held = QuotaUsage::default();
        held.gain(Kind::Group, 1).unwrap();
        held.gain(Kind::Network, 1).unwrap();
        let refused = held.close(&DELETION_BLOCKERS).unwrap_err();
        assert_eq!(refused.to_string(), "the project has 1 network, which must be deleted first");
        held.lose(Kind::Network, 1);
        held.close(&DELETION_BLOCKERS).unwrap();
        assert_eq!(held.gain(Kind::Network, 1), Err(QuotaError::Closed));
    }

    /// Records that earlier versions have written are read for ever.
    #[test]
    fn record_keeps_its_form() {
        let mut held = QuotaUsage::default();
        held.gain(Kind::Port, 2).unwrap();
        held.limit(Kind::Group, 7);
        let written = metadata_store::encode(&held).unwrap();
        let expected = r#"{"kind":"Project","schema":1,"record":{"stocks":{"port":{"count":2},"security_group":{"count":0,"limit":7}}}}"#;
        assert_eq!(String::from_utf8(written.to_vec()).unwrap(), expected);
    }
}
