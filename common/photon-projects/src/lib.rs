//! Records shared by the whole cloud: projects, [`users`], tokens and nodes.
//!
//! The records have their own FlareDB namespace. Operators write them with `photon`, through an [`Editor`].
//! Services only read them, from [`Projects`], a cache that watches the records. Calls therefore do not wait
//! for the database, and a revocation takes effect everywhere within seconds. [`keystone`] lets OpenStack
//! clients log in with these projects and tokens, and [`openstack`] holds the code shared by the
//! OpenStack-compatible APIs.
//!
//! [`tenancy`] decides for all services which projects a caller sees, and [`domains`] which project owns a
//! host name. [`ownership`] ties credentials to the users who created them.
//!
//! # Invariants
//! - [`DEFAULT_PROJECT`] always exists, even without FlareDB. It has no record.
//! - [`SYSTEM_PROJECT`] has no record either, so no list, lookup or token reaches it.
//! - Ids and account numbers never change and are never reused. Names may change.
//! - Each change is one commit, conditional on every record that it depends on.
//! - Tokens and sessions are stored only as SHA-256 hashes.
//!
//! # Out of scope
//! Authorization decisions belong to [`photon_runtime::authorize()`].

mod cache;
mod credentials;
mod database_budget;
mod deprecated;
pub mod domains;
mod editor;
mod error;
pub mod keystone;
pub mod layout;
mod lifetime;
mod machine;
mod name;
pub mod openstack;
pub mod ownership;
mod project;
mod records;
mod store;
pub mod tenancy;
pub mod token_uses;
pub mod users;

pub use self::{
    cache::Projects,
    credentials::credentials,
    database_budget::DatabaseBudget,
    domains::{DomainGrant, DomainGrants},
    editor::{Editor, TokenCreator},
    error::EditError,
    machine::{JoinError, JoinTokenSpec, JoiningNode, Machine, MachineKeys},
    project::{DEFAULT_ACCOUNT, DEFAULT_PROJECT, Project, SYSTEM_ACCOUNT, SYSTEM_PROJECT},
    records::{Grant, NAMESPACE, StoredToken, TokenRecord},
    store::{attach, attach_guarded, supervise_guard},
};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{Newcomer, Ticket};
