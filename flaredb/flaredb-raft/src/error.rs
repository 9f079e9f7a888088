//! Error types of nodes and groups, one per family of operations.
//!
//! The variants distinguish the cases that callers must handle differently:
//! - `NotLeader`: the operation had no effect and can be retried on another node.
//! - `Unavailable`: the operation had no effect.
//! - `Indeterminate`: the operation may have taken effect.
//! - `Stopped`: this replica has shut down.

use std::io;

/// An error from opening a node or starting a region.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log's directory or files could not be opened, or another process has them open.
    #[error("cannot open the Raft log in {dir}")]
    Log {
        /// The log directory.
        dir: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A timing or size setting is invalid.
    #[error("the Raft configuration is not usable: {0}")]
    Config(String),
    /// The region's log or state machine could not be read.
    #[error("region {region_id} could not be started: {reason}")]
    Region {
        /// The region.
        region_id: u64,
        /// A description of the failure.
        reason: String,
    },
    /// The region is already hosted by this node.
    #[error("region {region_id} is already open on this node")]
    AlreadyOpen {
        /// The region.
        region_id: u64,
    },
}

/// Why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command had no effect. Retry on the leader, if it is known.
    #[error("this node does not lead the region")]
    NotLeader {
        /// The leader's id, if known.
        id: Option<u64>,
        /// The leader's endpoint, if known.
        endpoint: Option<String>,
    },
    /// The command may have been committed, or may still be.
    #[error("the outcome of the proposal is not known")]
    Indeterminate,
    /// The region currently has no leader. The command had no effect.
    #[error("the region has no leader")]
    Unavailable,
    /// The command exceeds the maximum entry size and was not proposed.
    #[error("the command has {bytes} bytes, at most {bytes_max} are accepted")]
    TooLarge {
        /// The size of the command.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The log is blocked on a full disk. The command was not proposed.
    #[error("the disk of the Raft log is full")]
    NoSpace,
    /// This replica has stopped; the outcome is not known.
    #[error("this replica has stopped")]
    Stopped,
}

/// Why a linearizable read cannot be served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed a quorum before the deadline.
    #[error("no leader with a quorum answered in time")]
    Unavailable,
    /// This replica has stopped.
    #[error("this replica has stopped")]
    Stopped,
}

/// Why a membership could not be initialized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitializeError {
    /// The region already has a log or a membership; nothing was changed.
    #[error("the region is already initialized")]
    AlreadyInitialized,
    /// The members do not contain this node.
    #[error("this node is not among the members")]
    NotAMember,
    /// This replica has stopped.
    #[error("this replica has stopped")]
    Stopped,
}

/// Why a membership change or a transfer of leadership did not complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change had no effect. Retry on the leader, if it is known.
    #[error("this node does not lead the region")]
    NotLeader {
        /// The leader's id, if known.
        id: Option<u64>,
        /// The leader's endpoint, if known.
        endpoint: Option<String>,
    },
    /// The node is not a member.
    #[error("node {id} is not a member of the region")]
    UnknownMember {
        /// The node.
        id: u64,
    },
    /// The learner must first catch up.
    #[error(
        "node {id} is {behind} entries behind; it can be promoted when it is at most {behind_max} behind"
    )]
    Lagging {
        /// The learner.
        id: u64,
        /// The number of entries that the learner is missing.
        behind: u64,
        /// The limit.
        behind_max: u64,
    },
    /// Another change is in progress, or this one is not currently allowed.
    #[error("the change is not allowed now: {reason}")]
    Refused {
        /// openraft's reason.
        reason: String,
    },
    /// The change may have taken effect, or may still do so.
    #[error("the outcome of the change is not known")]
    Indeterminate,
    /// This replica has stopped; the outcome is not known.
    #[error("this replica has stopped")]
    Stopped,
}
