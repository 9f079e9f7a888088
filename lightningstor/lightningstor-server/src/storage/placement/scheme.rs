//! The cloud's scheme, and the conversions that it calls for.

use super::{ErasureCode, Topology};

/// The code that all data should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Scheme {
    pub(crate) code: ErasureCode,
    /// The scheme is the cloud's record, so all nodes read converted blocks. Otherwise it is this process's
    /// setting.
    pub(crate) is_recorded: bool,
    /// Blocks are converted even if they then tolerate fewer failures.
    pub(crate) converts_all: bool,
}

impl Scheme {
    /// The scheme's code, or replication if there are too few failure domains for it.
    pub(crate) fn target(self, topology: &Topology) -> ErasureCode {
        if topology.supports(self.code) { self.code } else { ErasureCode::Copies }
    }

    /// The code that blocks of `code` may be converted to, if any.
    pub(crate) fn conversion(self, code: ErasureCode, topology: &Topology) -> Option<ErasureCode> {
        let target = self.target(topology).for_conversion();
        if code.for_conversion() == target {
            return None;
        }
        let is_harmless = target == ErasureCode::Copies || !self.weakens(code, topology);
        if self.is_recorded && (self.converts_all || is_harmless) {
            return Some(target);
        }
        let lacks_domains = code != ErasureCode::Copies && !topology.supports(code);
        lacks_domains.then_some(ErasureCode::Copies)
    }

    /// Whether blocks of `code` would survive fewer failures of nodes or zones in this scheme.
    pub(super) fn weakens(self, code: ErasureCode, topology: &Topology) -> bool {
        let zones = topology.zone_count().max(1);
        let zone_tolerance = |code: ErasureCode| code.parity_shards() / code.slots().div_ceil(zones);
        topology.promised_tolerance(code) > self.code.parity_shards()
            || zone_tolerance(code) > zone_tolerance(self.code)
    }
}
