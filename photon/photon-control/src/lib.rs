//! The cloud's control plane, which runs as the process `photon-join` on every node.
//!
//! On every node, it maintains the [`CredentialStore`]: it renews certificates, and writes the roster that
//! lists the certificates the other processes accept. A voter uses the CA key and FlareDB for this; other
//! nodes call a voter. It also collects the audit log and serves the web console.
//!
//! A voter also admits new nodes, serves the API for projects, users, tokens, domains and nodes, and runs the
//! control component, which owns logins, problems, notifications and backup schedules.
//!
//! # Invariants
//! - A voter renews its own certificates, so a cloud can start after any length of downtime.
//! - A roster comes from a linearizable read, so a partitioned or removed voter cannot serve one.
//! - A node is admitted by a single commit. All steps that can fail come before it.
//!
//! # Non-goals
//! This crate starts no servers and adds no members to FlareDB or ChainFire. `photon up` does that, with their
//! admin commands.

mod admission;
mod api;
mod audit;
mod config;
mod control;
mod log_filter;
mod migrations;
mod promotion;
mod records;
mod secrets;
mod server;
mod voter;

use photon_cluster::{
    API_PORT, CONTEXT_FILE, CONTROL_NAMESPACE, CredentialError, CredentialStore, LAST_BACKUP_FILE,
    PROBED_PORTS, SERVICES, STANDALONE_NODE, backends, build_roster, credentials, join_service_address,
    maintenance, removals, worker,
};

pub use self::{
    config::{Config, JoinConfig},
    server::PhotonJoin,
};

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PhotonJoin>()
}
