//! Registers a server in ChainFire's service registry: one `[registry]` section and one task for every
//! service. For discovery, see `chainfire_client`'s `Resolver`.
//!
//! The registry is optional: a process starts and serves even if it is unreachable. The registered health
//! follows the process's readiness. The process deregisters when it starts draining, before it stops
//! accepting requests.
//!
//! [`Verdicts`] tracks the nodes that ChainFire has marked down, and [`listing`] formats the registry for
//! CLIs.

mod announce;
mod config;
mod deprecated;
pub mod listing;
mod verdicts;

pub use announce::{ServiceInfo, announce};
pub use chainfire_client::{Client, Error};
pub use config::{RegistryConfig, client, open};
#[expect(deprecated, reason = "re-exports released names")]
pub use deprecated::About;
pub use verdicts::Verdicts;
