//! The service framework: transactions, informers and node status reports.
//!
//! A service's control plane and data plane communicate only through the metadata store.
//!
//! In the control plane, a [`Change`] computes its writes from the current records,
//! [`TransactionRunner::edit`] commits them atomically, and [`page`] lists records. Every change that creates
//! or deletes a resource also updates the project's [`QuotaUsage`].
//!
//! In the data plane, an [`Informer`] on each node mirrors the records as a [`DesiredState`] and derives a
//! new [`Plan`] after each change. Each node publishes its progress with [`report_status`]. [`Machines`]
//! collects the reports of all nodes, so that a caller can wait until its change has taken effect.
//!
//! Between services, a [`Holder`] names the owner or user of a resource, and [`Cleanups`] stores the work that a
//! commit causes in another service.
//!
//! For project files, [`declarations`] records which file created a resource, and checks changes in dry runs.
//!
//! # Invariants
//! - A change commits atomically, and only if the records that it compares are unchanged. Otherwise it is
//!   recomputed.
//! - Fields written by a newer version are preserved when this version rewrites a record.
//! - The data plane never blocks on the store. It continues with the last known records, even after a
//!   restart.
//!
//! # Out of scope
//! Services define their own record types. This crate only has indexes ([`NameRecord`], [`UseRecord`]), quota
//! usage, [`Annotations`] and [`BackupHold`]s. Callers must authorize a request first.

mod annotations;
mod audit;
mod backups;
mod changed_projects;
mod checkpoint;
mod cleanups;
mod clock;
mod config;
pub mod declarations;
mod deprecated;
mod desired_state;
mod error;
mod holder;
mod informer;
mod machine;
mod machines;
mod metadata_budget;
mod pages;
mod quota;
mod resource;
pub mod restores;
mod runner;
mod scan;
pub mod steady_clock;
mod transaction;
pub mod validation;

pub use annotations::Annotations;
pub use audit::audit_name;
pub use backups::{BackupHold, BackupHolds};
pub use changed_projects::ChangedProjects;
pub use checkpoint::store_guard;
pub use cleanups::{Cleaner, CleanupTask, Cleanups, Pending, Scheduled};
pub use clock::{is_due, unix_ms};
pub use config::metadata_config_error;
pub use desired_state::{DesiredState, Plan};
pub use error::{CommitError, PageError, code};
pub use holder::{HeldError, Holder};
pub use informer::Informer;
pub use machine::{Machine, report_status, report_status_as};
pub use machines::{Machines, Progress, until_known};
pub use metadata_budget::{MetadataBudget, MetadataKind, MetadataQuota};
pub use pages::{Listed, page, page_of_parts};
pub use quota::{Countable, QuotaError, QuotaUsage};
pub use resource::{OwnerRecord, Stamp, Stored, UseRecord, resources};
pub use runner::{Change, TransactionRunner};
pub use scan::{scan_all, scan_keys};
pub use transaction::{NameRecord, Transaction, read};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{Desk, Draft, Feed, Holdings, Wanted, Withheld, tell, tell_as};

#[cfg(test)]
mod fixtures;
