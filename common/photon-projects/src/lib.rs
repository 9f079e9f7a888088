//! Projects, the tokens of people who work in them, and the machines of the cloud: records that the whole cloud shares.
//!
//! They are in a namespace of FlareDB's of their own. Operators write them by `photon`, through an [`Editor`]. Services only read
//! them: each has [`Projects`], a copy that follows the records, so that no call waits for the database and a token that is
//! revoked ends everywhere within seconds. [`keystone`] is the login of OpenStack's clients, for these projects and tokens, and
//! [`openstack`] is what the APIs have in common that they speak then.
//!
//! [`tenancy`] decides for all services which projects a caller sees, and [`domains`] which project owns a host name.
//!
//! # Invariants
//! - There is always the project [`DEFAULT_PROJECT`], also where there is no FlareDB. It has no record.
//! - [`SYSTEM_PROJECT`] has no record either, so no list, lookup or token reaches it.
//! - Ids and account numbers never change and are never used again. Names may change.
//! - A change is one commit, which compares all that it was decided by.
//! - Of a token there is nothing but its SHA-256 here.
//!
//! # What it refuses to do
//! It decides nothing about what somebody may do: that is [`photon_runtime::authorize()`] alone.

mod copy;
mod credentials;
pub mod domains;
mod editor;
mod error;
pub mod keystone;
mod machine;
mod name;
pub mod openstack;
mod project;
mod records;
mod store;
pub mod tenancy;

pub use self::{
    copy::Projects,
    credentials::credentials,
    domains::{DomainGrant, DomainGrants},
    editor::Editor,
    error::EditError,
    machine::{JoinError, Machine, MachineKeys, Newcomer, Ticket},
    project::{DEFAULT_ACCOUNT, DEFAULT_PROJECT, Project, SYSTEM_ACCOUNT, SYSTEM_PROJECT},
    records::{Grant, NAMESPACE, TokenRecord},
    store::{attach, attach_guarded},
};
