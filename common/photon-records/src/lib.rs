//! The service framework: transactions, informers and node status reports.
//!
//! A service has two halves that meet only in the store. The control half changes records: a [`Change`] is decided by what there is, and
//! [`TransactionRunner::edit`] commits it whole; [`page`] lists what there is. The machine half works by the records: a [`Informer`] keeps them as they are in
//! the store ([`DesiredState`]) and makes a new [`Plan`] of them after each change. What the machine makes of that, it writes down by [`report_status`], and
//! [`Machines`] knows it of all machines, so that whoever has changed something can wait until it is real. How much projects have, and may
//! have, is in their [`QuotaUsage`], which every change that makes or deletes something writes anew.
//!
//! # Invariants
//! - A change is decided by what it compares: if any of that has changed, it is decided anew, and never committed by half.
//! - What a newer program has written stays, also in records that this one writes anew.
//! - A machine never waits for the store: it goes on with the last records, after a restart too.
//!
//! # What it refuses to do
//! It knows no service's records, and has none of its own but names ([`NameRecord`]), quota usage and [`BackupHold`]s.
//! Who may do what is decided before.

mod backups;
mod checkpoint;
mod clock;
mod desired_state;
mod failure;
mod informer;
mod machine;
mod machines;
mod metadata_budget;
mod pages;
mod quota;
mod resource;
mod runner;
mod scan;
mod transaction;

pub use backups::{BackupHold, BackupHolds};
pub use checkpoint::store_guard;
pub use clock::unix_ms;
pub use desired_state::{DesiredState, Plan};
pub use failure::{CommitError, PageError, code};
pub use informer::Informer;
pub use machine::{Machine, report_status, report_status_as};
pub use machines::{Machines, Progress, until_known};
pub use metadata_budget::{MetadataBudget, MetadataKind, MetadataQuota};
pub use pages::{Listed, page, page_of_parts};
pub use quota::{Countable, QuotaError, QuotaUsage};
pub use resource::{OwnerRecord, Stamp, Stored, resources};
pub use runner::{Change, TransactionRunner};
pub use scan::{scan_all, scan_keys};
pub use transaction::{NameRecord, Transaction, read};

// Released names.
#[doc(hidden)]
pub use self::{
    DesiredState as Wanted, Informer as Feed, QuotaError as Withheld, QuotaUsage as Holdings,
    Transaction as Draft, TransactionRunner as Desk, report_status as tell, report_status_as as tell_as,
};

#[cfg(test)]
mod examples;
