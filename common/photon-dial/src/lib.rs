//! Protocol-independent cluster client: connections, credentials, failover and retries.
//!
//! A client library brings its protocol: what a status says about a request ([`Outcome`]), and its own error. Here is
//! what must not differ between them:
//!
//! - **A write that may have happened is never told as one that failed** ([`Attempts`]), and is repeated only where that
//!   cannot take effect twice ([`Safety`]).
//! - **Credentials do not leave the machine in plaintext** ([`Dialer`]).
//! - **A new connection shows the newest certificate** of its process ([`Certificate`]).
//! - **Every call has a deadline**, each node gets a share of it ([`Retries`]), and pauses are bounded and jittered.
//!
//! There are no background tasks of this crate but those of the connections.

mod attempts;
mod backoff;
mod certificate;
mod coalescing;
mod diagnosis;
mod dialer;
mod endpoint;
mod pool;
mod retries;
mod status;

pub use attempts::{Attempts, CallError, Next, NodeError, Outcome, Safety, Verdict};
pub use backoff::pause;
pub use certificate::{Certificate, CredentialsError};
pub use diagnosis::CLOSED;
pub use dialer::{BadSetting, Dialer, Tls};
pub use endpoint::{Endpoint, Handshake};
pub use pool::{Node, Pool, Route};
pub use retries::{Attempt, Retries, until_answered};
pub use status::{is_local, message_of, was_not_sent, words, words_of};
