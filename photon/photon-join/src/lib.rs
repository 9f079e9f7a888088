//! Enrolls new nodes and keeps their credentials current.
//!
//! An operator creates a [`JoinToken`] and enters it on the new node. The node uses it to locate and authenticate the cloud, then presents
//! its secret to [`PhotonJoin`], a service that runs where the CA's key is. The response has what the node needs to start: its id,
//! certificates for keys that never leave it, and the shared secrets.
//!
//! The same service then maintains the node's [`CredentialStore`]: it renews certificates, and writes the roster that tells the other
//! processes which certificates to accept. A voter uses the CA's key and FlareDB; any other node asks a voter.
//!
//! It also serves the control API for projects, tokens and nodes ([`cloud`]), and the web console. In a cloud without an address, it does nothing else.
//!
//! # Invariants
//! - A voter needs nobody to renew its certificates, so a cloud starts after any pause.
//! - A roster comes from a linearizable read, so a voter that is cut off or removed gives out none.
//! - The secret is said to nobody who has not shown that the cloud's CA has signed his certificate.
//! - Private keys of services never leave their machine.
//! - A machine is let in by one commit. Whatever can fail is done before.
//!
//! # What it refuses to do
//! It starts nothing, and adds nobody to FlareDB or ChainFire: that is `photon up`'s, by their own commands.

mod admission;
mod api;
pub mod backends;
mod client;
mod config;
mod credentials;
mod records;
mod server;
mod token;
mod voter;
mod worker;

use std::net::{IpAddr, SocketAddr};

pub use self::{
    client::{JoinError, ask, is_removed},
    config::{Config, JoinConfig},
    credentials::{CredentialError, CredentialStore, ROSTER, is_host_name},
    server::PhotonJoin,
    token::{JoinToken, JoinTokenError},
};
pub use photon_join_proto::v1::{File, JoinRequest, JoinResponse, Key};
pub use photon_join_proto::{FILE_DESCRIPTOR_SET, cloud};

// Released names.
#[doc(hidden)]
pub use self::{CredentialError as PapersError, CredentialStore as Papers, JoinError as AskError};

/// The port at which machines are let in.
pub const PORT: u16 = 7200;

/// Where the cloud must reach a machine that joins: FlareDB, LightningSTOR and ChainFire.
pub const PROBED_PORTS: [u16; 3] = [7001, 7202, 7401];

/// In a voter's data folder: its operator's context, and a file that each backup touches.
pub const CONTEXT_FILE: &str = "context.toml";
/// See [`CONTEXT_FILE`].
pub const LAST_BACKUP_FILE: &str = "last-backup";

/// The services that a machine asks certificates for. Those of the stores' nodes it makes itself, if it becomes one.
pub const SERVICES: [&str; 7] =
    ["chainfire-agent", "fiberlb", "flashdns", "lightningstor", "photon-join", "plasmavmc", "prismnet"];

/// Where a machine at this address lets others in.
pub fn reached_at(address: IpAddr) -> SocketAddr {
    SocketAddr::new(address, PORT)
}

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[must_use]
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<PhotonJoin>()
}
