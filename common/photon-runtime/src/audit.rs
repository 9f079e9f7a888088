//! Records every change and refused change that a process is asked for.
//!
//! The dispatcher starts a [`Call`] for each RPC that is not known to be read-only (`policy`), and for each
//! plain HTTP request of a compatibility API. Handlers add what only they know through [`current`]. Code that
//! does not run under the dispatcher uses [`AuditLog::begin`].
//!
//! Entries go to files in the service's data directory (`spool`), from which `photon-join` collects them.
//!
//! # Invariants
//! - A call's entry is queued when its caller and request are known, and again with its outcome. A process
//!   that is killed in between leaves an entry whose outcome is unknown.
//! - A response waits until its entry is in the file, unless the disk fails or stalls. Calls then continue,
//!   because deletions are needed to free space, and the process reports a warning.
//! - Only the public fields of a message are read (`classes`). Error messages are not recorded.
//! - Calls between services are not recorded.

mod call;
mod classes;
mod entry;
pub(crate) mod fields;
pub(crate) mod policy;
mod refusals;
mod spool;
mod values;

use std::{
    net::IpAddr,
    path::Path,
    sync::{Arc, OnceLock},
};

use self::spool::Spool;
pub use self::{
    call::{Call, current},
    classes::unclassified_fields,
    entry::{Entry, Outcome},
    spool::{SPOOL_DIR, segment_number},
};
use crate::{health::Health, open_port::Origin, principal::Principal};

/// The header in which the web console names the browser's address. It counts only on a connection with the
/// certificate of `photon-join`.
pub const FORWARDED_FOR: &str = "photon-forwarded-for";

/// The service that runs the web console and maintains the cloud's own records.
pub(crate) const CONTROL_SERVICE: &str = "photon-join";

/// A request extension that marks a call from the control service.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FromControlService;

/// The audit log of one process. Clones share it. It discards entries until it is [opened](Self::open).
#[derive(Debug, Clone)]
pub struct AuditLog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    service: &'static str,
    health: Health,
    spool: OnceLock<Spool>,
}

impl AuditLog {
    /// Creates the log of `service`. Failures to write are reported as warnings in `health`.
    pub fn new(service: &'static str, health: Health) -> Self {
        Self(Arc::new(Shared { service, health, spool: OnceLock::new() }))
    }

    /// Writes entries to [`SPOOL_DIR`] in `data_dir`, which is created with the first entry.
    pub fn open(&self, data_dir: &Path) {
        self.0.spool.get_or_init(|| Spool::new(self.0.service, data_dir, self.0.health.clone()));
    }

    /// Starts the entry of an event that the dispatcher does not record. `api` names the interface, such as
    /// `console`, and `action` the event, such as `LogIn`. End it with [`Call::finish`].
    pub fn begin(&self, api: &str, action: &str, address: Option<IpAddr>) -> Call {
        let Some(spool) = self.0.spool.get() else { return Call::default() };
        let entry = Entry {
            api: api.to_owned(),
            action: action.to_owned(),
            address: address.map(|address| address.to_canonical().to_string()).unwrap_or_default(),
            ..Entry::now(self.0.service)
        };
        Call::new(spool.clone(), entry)
    }

    /// Like [`Self::begin`], for a request to an RPC that the dispatcher treats as a data path. Requests from
    /// services are not recorded, even if the control service sends an operator's token.
    pub fn begin_for<T>(&self, request: &tonic::Request<T>, action: &str) -> Call {
        let extensions = request.extensions();
        let Some(principal) = extensions.get::<Arc<Principal>>() else { return Call::default() };
        if matches!(**principal, Principal::Service { .. })
            || extensions.get::<FromControlService>().is_some()
        {
            return Call::default();
        }
        let call = self.begin("grpc", action, extensions.get::<Origin>().map(|origin| origin.address));
        call.set_caller(principal, None);
        call
    }
}

#[cfg(test)]
mod tests;
