//! The cloud's remaining tolerance for voter failures.

use std::fmt;

use super::ProcessRow;
use crate::{connect::failover::roster, context::Context};

/// The voter counts of FlareDB or ChainFire, whichever tolerates fewer failures.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quorum {
    pub(crate) voters: usize,
    pub(crate) ready: usize,
}

impl Quorum {
    /// Returns `None` if the rows include no voters.
    pub(crate) fn from_rows(rows: &[ProcessRow], context: &Context) -> Option<Self> {
        let count = |is_voter: &dyn Fn(&ProcessRow) -> bool| {
            let voters = || rows.iter().filter(|row| is_voter(row));
            let ready = voters().filter(|row| row.is_ready()).count();
            let quorum = Self { voters: voters().count(), ready };
            (quorum.voters > 0).then_some(quorum)
        };
        let stores = ["flaredb", "chainfire"]
            .map(|store| count(&|row| row.service() == store && row.role != "learner"));
        // For callers without access to the stores, fall back to the health of photon-join on each voter.
        let voters: Vec<_> =
            roster(context).into_iter().filter(|node| node.voter).map(|node| Some(node.name)).collect();
        let worst = stores.into_iter().flatten().min_by_key(|quorum| quorum.failure_tolerance());
        worst.or_else(|| count(&|row| row.service() == "photon-join" && voters.contains(&row.node)))
    }

    /// Returns how many more voters may fail, or `None` if quorum is already lost.
    pub(crate) fn failure_tolerance(self) -> Option<usize> {
        self.ready.checked_sub(self.voters / 2 + 1)
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} voters ready: the cloud ", self.ready, self.voters)?;
        match self.failure_tolerance() {
            None => f.write_str("has no quorum"),
            Some(0) if self.voters < 3 => {
                f.write_str("tolerates no failure; fault tolerance needs three voters")
            }
            Some(0) => f.write_str("tolerates no further failure"),
            Some(1) => f.write_str("tolerates 1 failure"),
            Some(spare) => write!(f, "tolerates {spare} failures"),
        }
    }
}
