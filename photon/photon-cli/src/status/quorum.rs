//! The cloud's remaining tolerance for voter failures.

use std::fmt;

use super::ProcessRow;
use crate::{connect::failover::roster, context::Context};

/// The voters of the store that is worse off.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quorum {
    pub(crate) voters: usize,
    pub(crate) ready: usize,
}

impl Quorum {
    /// `None`: the context does not show it.
    pub(crate) fn of(rows: &[ProcessRow], context: &Context) -> Option<Self> {
        let count = |is_voter: &dyn Fn(&ProcessRow) -> bool| {
            let voters = || rows.iter().filter(|row| is_voter(row));
            Some(Self { voters: voters().count(), ready: voters().filter(|row| row.is_ready()).count() })
                .filter(|it| it.voters > 0)
        };
        let stores = ["flaredb", "chainfire"]
            .map(|store| count(&|row| row.service() == store && row.role != "learner"));
        // Who may not ask the stores sees by photon-join whether a voter is there.
        let voters: Vec<_> =
            roster(context).into_iter().filter(|node| node.voter).map(|node| Some(node.name)).collect();
        let worst = stores.into_iter().flatten().min_by_key(|quorum| quorum.spare());
        worst.or_else(|| count(&|row| row.service() == "photon-join" && voters.contains(&row.node)))
    }

    /// `None`: there is no majority.
    pub(crate) fn spare(self) -> Option<usize> {
        self.ready.checked_sub(self.voters / 2 + 1)
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} voters ready: the cloud ", self.ready, self.voters)?;
        match self.spare() {
            None => f.write_str("has no quorum"),
            Some(0) if self.voters < 3 => f.write_str("tolerates no failure, which takes three voters"),
            Some(0) => f.write_str("tolerates no further failure"),
            Some(1) => f.write_str("tolerates 1 failure"),
            Some(spare) => write!(f, "tolerates {spare} failures"),
        }
    }
}
