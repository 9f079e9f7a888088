//! How services change their records, follow them, and tell what their machines make of them.
//!
//! A service has two halves that meet only in the store. The control half changes records: a [`Change`] is decided by what there is, and
//! [`Desk::edit`] commits it whole; [`page`] lists what there is. The machine half works by the records: a [`Feed`] keeps them as they are in
//! the store ([`Wanted`]) and makes a new [`Plan`] of them after each change. What the machine makes of that, it writes down by [`tell`], and
//! [`Machines`] knows it of all machines, so that whoever has changed something can wait until it is real. How much projects have, and may
//! have, is in their [`Holdings`], which every change that makes or deletes something writes anew.
//!
//! # Invariants
//! - A change is decided by what it compares: if any of that has changed, it is decided anew, and never committed by half.
//! - What a newer program has written stays, also in records that this one writes anew.
//! - A machine never waits for the store: it goes on with the last records, after a restart too.
//!
//! # What it refuses to do
//! It knows no service's records, and has none of its own but names ([`NameRecord`]), holdings and [`BackupHold`]s.
//! Who may do what is decided before.

mod backups;
mod clock;
mod desk;
mod draft;
mod failure;
mod feed;
mod holdings;
mod machine;
mod machines;
mod pages;
mod shelf;
mod wanted;

pub use backups::{BackupHold, BackupHolds};
pub use clock::unix_ms;
pub use desk::{Change, Desk};
pub use draft::{Draft, NameRecord, read};
pub use failure::{CommitError, PageError, code};
pub use feed::Feed;
pub use holdings::{Countable, Holdings, Withheld};
pub use machine::{Machine, tell, tell_as};
pub use machines::{Machines, Progress, until_known};
pub use pages::{Listed, page, page_of_parts};
pub use wanted::{Plan, Wanted};

#[cfg(test)]
mod examples;
