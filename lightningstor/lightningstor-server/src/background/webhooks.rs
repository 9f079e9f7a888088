//! Delivers the events that [`crate::objects::events`] queues to their webhooks.
//!
//! The leader runs one worker per webhook, and wakes it from a watch on the queues.
//!
//! # Invariants
//! - An event leaves its queue only after a 2xx response, so a crash or a change of leader can repeat it but
//!   never lose it.
//! - Workers share no connections or slots, so a slow receiver delays no other.
//! - A request goes only to an address that [`Destinations`] has admitted. Redirects are not followed.

mod destination;
mod message;
mod sender;
mod supervisor;
mod worker;

use metadata_store::StoreError;

pub(crate) use self::{
    destination::{DestinationError, Destinations},
    sender::{authorization, tls_config},
    supervisor::Supervisor,
};
use crate::commits::CommitError;

/// The reason why an event was not delivered. The webhook's project sees it, so it never quotes a response's
/// body or the URL's path.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error(transparent)]
    DryRun(#[from] photon_runtime::https::RefusedCall),
    #[error("the webhook's settings cannot be used; set them again: {0}")]
    Settings(String),
    #[error("the request failed")]
    Transport(#[source] hyper_util::client::legacy::Error),
    #[error("the receiver did not respond within {0} s")]
    Timeout(u64),
    #[error("the receiver responded with {0}, but redirects are not followed")]
    Redirect(http::StatusCode),
    #[error("the receiver responded with {0}")]
    Status(http::StatusCode),
}

impl DeliveryError {
    /// Whether the receiver may have rejected only this event, and accepts others.
    fn is_event_specific(&self) -> bool {
        matches!(self, Self::Status(status) if matches!(status.as_u16(), 400 | 404 | 409 | 413 | 422 | 500))
    }
}
