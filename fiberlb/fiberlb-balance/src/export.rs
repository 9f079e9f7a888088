//! Exports a pool's Maglev table and eligible members, for data planes that do not call [`Pool::choose`],
//! such as an eBPF program.
//!
//! To select the same member, such a data plane must probe the next entry when an entry's member is
//! ineligible, as `maglev` does.

use std::sync::Arc;

use crate::{eligible::candidates_by_tier, maglev::Table, member::Member, pool::Pool, rules::Algorithm};

impl<T> Pool<T> {
    /// Returns the 65,537 entries of the Maglev table, as indexes into [`members`](Self::members). Empty if
    /// there are no candidates.
    ///
    /// Primaries and backups have separate tables. Each call recomputes the table, which takes a few
    /// milliseconds.
    pub fn maglev_table(&self, are_backups: bool) -> Box<[u16]> {
        Table::new(&candidates_by_tier(&self.slots)[usize::from(are_backups)]).into_entries()
    }

    /// All members in ID order, each with whether it is eligible for new clients.
    pub fn members(&self) -> impl Iterator<Item = (&Arc<Member<T>>, bool)> {
        let eligible = self.eligible.load_full();
        self.slots
            .iter()
            .enumerate()
            .map(move |(position, slot)| (&slot.member, eligible.is_eligible[position]))
    }

    /// Whether the hash ignores the client's port, so that all its connections go to one member.
    pub fn is_by_address(&self) -> bool {
        matches!(self.rules.algorithm, Algorithm::SourceIp)
    }

    /// Whether traffic goes to the backups because no primary is eligible.
    pub fn is_on_backups(&self) -> bool {
        self.eligible.load().wheels[0].len() == 0
    }
}
