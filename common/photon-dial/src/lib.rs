//! Protocol-independent cluster client: connections, credentials, failover and retries.
//!
//! Each client library supplies the protocol-specific parts: a mapping from statuses to [`Outcome`]s, and its
//! error type. This crate provides the guarantees that all clients share:
//!
//! - **A write that may have been applied is never reported as failed** ([`Attempts`]), and is retried only
//!   if it cannot take effect twice ([`Safety`]).
//! - **Credentials never leave the host in plaintext** ([`Dialer`]).
//! - **A new connection presents the process's newest certificate** ([`Certificate`]).
//! - **Clients follow replaced credential files** ([`follow_ca_file`], [`follow_certificate_file`],
//!   [`follow_token_file`]).
//! - **Clients follow hosts that have a new address** ([`set_moves`]).
//! - **Every call has a deadline**, each node gets a share of it ([`Retries`]), and backoff is bounded and
//!   jittered.
//!
//! The only background tasks are those that drive connections. Periodic work in clients and servers waits with
//! [`next_tick`].

mod attempts;
mod authority;
mod backoff;
mod bearer;
mod certificate;
mod coalescing;
mod deprecated;
mod diagnosis;
mod dialer;
mod endpoint;
mod followed;
mod moves;
mod pool;
mod retries;
mod status;
mod ticks;

pub use attempts::{Attempts, CallError, Next, NodeError, Outcome, Safety, Verdict};
pub use authority::{client_builder, crypto_provider, follow_ca_file};
pub use backoff::pause;
pub use bearer::{Bearer, follow_token_file};
pub use certificate::{Certificate, CredentialsError, follow_certificate_file};
pub use diagnosis::CLOSED;
pub use dialer::{BadSetting, Dialer, Tls};
pub use endpoint::{Endpoint, Handshake};
pub use followed::{FollowedFile, unloadable_files};
pub use moves::{Moves, at_host, set_moves};
pub use pool::{Node, Pool, Route};
pub use retries::{Attempt, Retries, until_answered};
pub use status::{describe_error, describe_status, is_local, message_of, was_not_sent};
pub use ticks::{aligned_interval, next_tick, period_start};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{words, words_of};
