//! Project quotas, and the resources that block deleting a project.

use photon_records::Countable;

use crate::metadata::keys::Kind;

/// A project's resource counts and limits.
pub(crate) type QuotaUsage = photon_records::QuotaUsage<Kind>;

/// The reason why a project cannot create a resource or be closed.
pub(crate) type QuotaError = photon_records::QuotaError<Kind>;

/// All other resources belong to one of these, so a project without them can be closed.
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
        Self::display_name(self)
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
    fn closing_requires_empty_project_and_blocks_creation() {
        let mut usage = QuotaUsage::default();
        usage.allocate(Kind::Balancer, 1).unwrap();
        let error = usage.close(&DELETION_BLOCKERS).unwrap_err();
        assert_eq!(error.to_string(), "the project has 1 load balancer, which must be deleted first");
        usage.release(Kind::Balancer, 1);
        usage.close(&DELETION_BLOCKERS).unwrap();
        assert_eq!(usage.allocate(Kind::Balancer, 1), Err(QuotaError::Closed));
    }
}
