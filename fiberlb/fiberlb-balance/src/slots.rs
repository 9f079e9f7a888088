//! Slot tables.
//!
//! A pool for whoever chooses members without [`Pool::choose`], such as a program in the kernel: whose each place of Maglev's table is, and who
//! gets new clients at the moment.
//!
//! To choose alike, a place whose member gets none leads on to the next one, as in `maglev`.

use std::sync::Arc;

use crate::{maglev::Table, member::Member, pool::Pool, roster::takers, rules::Algorithm};

impl<T> Pool<T> {
    /// For each of the 65,537 places its member, as a position among [`members`](Self::members); nothing if there is nobody.
    ///
    /// There is one table for the backups and one for the others. It is computed anew each time, which takes some milliseconds.
    pub fn places(&self, are_backups: bool) -> Box<[u16]> {
        Table::new(&takers(&self.seats)[usize::from(are_backups)]).into_places()
    }

    /// All members in the order of their ids, and whether they get new clients now.
    pub fn members(&self) -> impl Iterator<Item = (&Arc<Member<T>>, bool)> {
        let roster = self.roster.load_full();
        self.seats.iter().enumerate().map(move |(position, seat)| (&seat.member, roster.takes[position]))
    }

    /// Whether a client's port does not count, so that all its connections are for one member.
    pub fn is_by_address(&self) -> bool {
        matches!(self.rules.algorithm, Algorithm::SourceIp)
    }

    /// Whether it is the backups' turn, as nobody else gets clients.
    pub fn is_on_backups(&self) -> bool {
        self.roster.load().wheels[0].len() == 0
    }
}
