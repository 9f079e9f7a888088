//! What a cloud's nodes and its command line share: credentials, joining, addresses and the checks of the cloud's health.
//!
//! An operator creates a [`JoinToken`] and enters it on the new node. The node uses it to locate and
//! authenticate the cloud, then presents its secret to a node that holds the CA key. The response contains
//! everything the node needs to start: its ID, certificates for keys that never leave it, and the shared
//! secrets. They are kept in its [`CredentialStore`].
//!
//! The crate also has the control plane's records that commands edit while no server runs.
//!
//! # Invariants
//! - The join secret is sent only to a server whose certificate is signed by the cloud's CA.
//! - Private keys of services never leave their node.
//!
//! # Non-goals
//! This crate runs no lasting server, which is the job of `photon-control`.

pub mod addresses;
pub mod backends;
pub mod backups;
mod client;
pub mod credentials;
mod deprecated;
pub mod loaded;
pub mod maintenance;
pub mod node_keys;
pub mod node_loss;
pub mod problems;
pub mod removals;
pub mod secrets;
mod token;
pub mod worker;

use std::net::{IpAddr, SocketAddr};

use metadata_store::Namespace;
pub use photon_join_proto::v1::{File, JoinRequest, JoinResponse, Key};
pub use photon_join_proto::{FILE_DESCRIPTOR_SET, cloud, login};
use photon_projects::Machine;
use photon_runtime::roster::{Roster, RosterNode};

pub use self::{
    backups::{BACKUP_DUE_FILE, LOCAL_SCHEDULE_FILE, resume_restored_schedules, spec::validate_backup_name},
    client::{JoinError, is_removed, request_admission},
    credentials::{CredentialError, CredentialStore, ROSTER, is_host_name},
    maintenance::{Absence, Absences, NoQuorum},
    token::{JoinToken, JoinTokenError},
};

/// The namespace of the control component's records.
pub const CONTROL_NAMESPACE: Namespace = photon_projects::layout::control::NAMESPACE;

/// The name of the node of a cloud without an address.
pub const STANDALONE_NODE: &str = "this node";

/// The port of every node's control API.
pub const API_PORT: u16 = 7206;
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

/// Builds the roster from node records.
pub fn build_roster<'a>(nodes: impl IntoIterator<Item = &'a Machine>) -> Roster {
    let to_entry = |Machine { name, address, voter, keys, .. }: &Machine| RosterNode {
        name: name.clone(),
        address: *address,
        voter: *voter,
        keys: keys.values().cloned().collect(),
    };
    Roster { machines: nodes.into_iter().map(to_entry).collect() }
}
