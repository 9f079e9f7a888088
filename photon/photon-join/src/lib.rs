//! Enrolls new nodes and keeps their credentials current.
//!
//! An operator creates a [`JoinToken`] and enters it on the new node. The node uses it to locate and
//! authenticate the cloud, then presents its secret to [`PhotonJoin`] on a node that holds the CA key. The
//! response contains everything the node needs to start: its ID, certificates for keys that never leave it,
//! and the shared secrets.
//!
//! The same service then maintains the node's [`CredentialStore`]: it renews certificates, and writes the
//! roster that lists the certificates the other processes accept. A voter uses the CA key and FlareDB for
//! this; other nodes call a voter.
//!
//! It also serves the control API for projects, tokens and nodes ([`cloud`]), and the web console. On a
//! voter, it runs the control component, which owns [`problems`], notifications and backup schedules. In a
//! single-node cloud without an address, it does nothing else.
//!
//! # Invariants
//! - A voter renews its own certificates, so a cloud can start after any length of downtime.
//! - A roster comes from a linearizable read, so a partitioned or removed voter cannot serve one.
//! - The join secret is sent only to a server whose certificate is signed by the cloud's CA.
//! - Private keys of services never leave their node.
//! - A node is admitted by a single commit. All steps that can fail come before it.
//!
//! # Non-goals
//! This crate starts no processes and adds no members to FlareDB or ChainFire. `photon up` does that, with
//! their admin commands.

mod admission;
mod api;
mod audit;
pub mod backends;
mod client;
mod config;
mod control;
mod credentials;
mod deprecated;
mod promotion;
mod records;
mod removals;
mod server;
mod token;
mod voter;
mod worker;

use std::net::{IpAddr, SocketAddr};

pub use self::{
    client::{JoinError, is_removed, request_admission},
    config::{Config, JoinConfig},
    control::NAMESPACE as CONTROL_NAMESPACE,
    control::backups::{
        BACKUP_DUE_FILE, LOCAL_SCHEDULE_FILE, resume_restored_schedules, validate_backup_name,
    },
    control::maintenance::{Absence, Absences, NoQuorum},
    credentials::{CredentialError, CredentialStore, ROSTER, is_host_name},
    server::PhotonJoin,
    token::{JoinToken, JoinTokenError},
};
pub use photon_join_proto::v1::{File, JoinRequest, JoinResponse, Key};
pub use photon_join_proto::{FILE_DESCRIPTOR_SET, cloud, login};

/// The probes and rules behind the list of problems, which the CLI also runs.
pub mod problems {
    pub use crate::control::problems::{
        error, is_error,
        prober::Prober,
        processes::{NodeRow, ProcessRow, role_in_chainfire},
        quorum::Quorum,
        rules::{notices, skipped},
        warning,
    };
}

// Aliases for names from earlier releases.
#[allow(deprecated, reason = "keeps the released paths")]
pub use self::deprecated::{ask, reached_at};
#[doc(hidden)]
pub use self::{CredentialError as PapersError, CredentialStore as Papers, JoinError as AskError};

/// The port of the join service.
pub const PORT: u16 = 7200;

/// Ports that must be reachable on a joining node: those of FlareDB, LightningSTOR and ChainFire.
pub const PROBED_PORTS: [u16; 3] = [7001, 7202, 7401];

/// File in a voter's data directory that holds the operator's CLI context.
pub const CONTEXT_FILE: &str = "context.toml";
/// File in a voter's data directory that holds the time of the last backup.
pub const LAST_BACKUP_FILE: &str = "last-backup";

/// The services for which a joining node requests certificates. A node that becomes a voter issues its own
/// FlareDB and ChainFire certificates.
pub const SERVICES: [&str; 7] =
    ["chainfire-agent", "fiberlb", "flashdns", "lightningstor", "photon-join", "plasmavmc", "prismnet"];

/// Returns the join service's socket address on the node at `address`.
pub fn join_service_address(address: IpAddr) -> SocketAddr {
    SocketAddr::new(address, PORT)
}

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[must_use]
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PhotonJoin>()
}
