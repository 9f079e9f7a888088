//! Project quotas, and the resources that block deleting a project.

use photon_records::Countable;

use crate::metadata::keys::Kind;

/// What a project has, and may have.
pub(crate) type QuotaUsage = photon_records::QuotaUsage<Kind>;

/// Why a project does not get something, or is not closed.
pub(crate) type QuotaError = photon_records::QuotaError<Kind>;

/// A project that has none of these has nothing else, and can be closed.
pub(crate) const DELETION_BLOCKERS: [Kind; 2] = [Kind::Balancer, Kind::Certificate];

impl Countable for Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Balancer => "load_balancer",
            Self::Listener => "listener",
            Self::Pool => "pool",
            Self::Member => "member",
            Self::Certificate => "certificate",
        }
    }

    fn word(self) -> &'static str {
        Self::word(self)
    }

    fn usual_max(self) -> u64 {
        match self {
            Self::Balancer | Self::Listener | Self::Pool | Self::Certificate => 1_000,
            Self::Member => 10_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_project_had_nothing_and_gets_nothing() {
        let mut held = QuotaUsage::default();
        held.gain(Kind::Balancer, 1).unwrap();
        let refused = held.close(&DELETION_BLOCKERS).unwrap_err();
        assert_eq!(refused.to_string(), "the project has 1 load balancer, which must be deleted first");
        held.lose(Kind::Balancer, 1);
        held.close(&DELETION_BLOCKERS).unwrap();
        assert_eq!(held.gain(Kind::Balancer, 1), Err(QuotaError::Closed));
    }
}
