//! Registers a server in ChainFire's service registry: one `[registry]` section and one task for every service. For discovery, see
//! `chainfire_client`'s `Resolver`.
//!
//! The registry is a help, never a need: a process starts and serves whether or not it can be reached. What a process
//! says of itself follows its readiness, and it is taken out when it begins to drain, before it takes no more calls.
//!
//! Which machines are dead, ChainFire says beside it: [`Verdicts`].
//!
//! Command lines show people what is registered by [`listing`].

mod announce;
mod config;
pub mod listing;
mod verdicts;

pub use announce::{About, announce};
pub use chainfire_client::{Client, Error};
pub use config::{RegistryConfig, client, open};
pub use verdicts::Verdicts;
