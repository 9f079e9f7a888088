//! Stops a node whose disk has failed.
//!
//! After a failed write or sync the disk contents are unknown, and the kernel may report the next sync as
//! successful although the data is lost. The node therefore neither retries nor acknowledges anything
//! further. The hook is called once per error and is expected to terminate the process.

use std::{fmt, sync::Arc};

/// Why a node must stop.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    /// The log could not be written or synced.
    #[error("the Raft log could not be written")]
    Log(#[source] std::io::Error),
    /// A state machine could not be written.
    #[error("the state machine of region {region_id} failed")]
    StateMachine {
        /// The region whose replica failed.
        region_id: u64,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// A replica stopped unexpectedly because its log was unreadable or its state violated an invariant.
    #[error("the replica of region {region_id} ended: {reason}")]
    Replica {
        /// The region.
        region_id: u64,
        /// openraft's error message.
        reason: String,
    },
}

/// The callback that handles a [`FatalError`].
#[derive(Clone)]
pub struct FatalHook(Arc<dyn Fn(&FatalError) + Send + Sync>);

impl FatalHook {
    /// Aborts the process without running destructors.
    pub fn abort() -> Self {
        Self::new(|_| std::process::abort())
    }

    /// Wraps `hook`, which must terminate the process.
    pub fn new(hook: impl Fn(&FatalError) + Send + Sync + 'static) -> Self {
        Self(Arc::new(hook))
    }

    /// Logs the error and calls the hook.
    pub(crate) fn trip(&self, error: &FatalError) {
        let cause = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
        tracing::error!(%error, cause, "fatal: the node stops");
        (self.0)(error);
    }
}

impl fmt::Debug for FatalHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FatalHook")
    }
}
