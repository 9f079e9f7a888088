//! Hypervisor errors.

use std::{io, path::PathBuf, time::Duration};

use uuid::Uuid;

/// Fragments of QEMU messages that indicate a transient failure, such as a briefly locked disk or low memory.
const TRANSIENT_MESSAGES: [&str; 3] = ["\" lock", "Cannot allocate memory", "temporarily unavailable"];

/// An error from starting or managing a guest.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HypervisorError {
    /// Contains QEMU's error message.
    #[error("the guest cannot be started: {0}")]
    Start(String),
    #[error("the guest is already running")]
    AlreadyRunning,
    #[error("the guest has exited")]
    Exited,
    #[error("QEMU has not answered for {} s", .0.as_secs())]
    MonitorTimeout(Duration),
    /// Contains the name of the QMP command.
    #[error("QEMU refuses {0}")]
    CommandFailed(&'static str, #[source] qapi_spec::Error),
    #[error("QEMU sent an invalid message")]
    InvalidMessage(#[from] serde_json::Error),
    /// The guest's directory was modified externally.
    #[error("another guest runs in the directory of {0}")]
    WrongGuest(Uuid),
    /// The guest was started by a newer version, before a downgrade.
    #[error(
        "another version of this program started the guest, which keeps running; only that version can manage it"
    )]
    IncompatibleVersion,
    #[error("{} cannot be opened", .0.display())]
    File(PathBuf, #[source] io::Error),
    #[error("the guest's directory cannot be used")]
    Io(#[from] io::Error),
    /// Contains QEMU's error message.
    #[error("the copy of a disk at another node failed: {0}")]
    Mirror(String),
    #[error("the guest's disk could not be read: {0}")]
    Backup(String),
    /// The guest may not have booted yet.
    #[error("the guest has not released {0}; it may still use it")]
    DeviceNotReleased(Uuid),
    #[error("the guest has no free PCIe port for another device; restart it to add more")]
    NoFreeSlot,
    #[error("the guest agent is not responding; install and start qemu-guest-agent in the guest")]
    NoAgent,
    #[error("the guest has not written {:?} to its console within {} s", .0, .1.as_secs())]
    ReadyTimeout(String, Duration),
    /// Contains the reason reported by the guest.
    #[error("the guest cannot be cloned: {0}")]
    NotCloneable(String),
    /// The clone may share secrets with other clones.
    #[error("the clone did not reset its identity and random seed, and was stopped")]
    CloneInitFailed,
    #[error("the guest's agent refuses {0}")]
    AgentCommandFailed(&'static str, #[source] qapi_spec::Error),
    #[error("the program is still running after {} s", .0.as_secs())]
    ProgramTimeout(Duration),
    #[error("the guest agent has stopped responding")]
    AgentLost,
    /// A failure after a program was sent to the guest agent.
    #[error("the program may have run, or may still be running")]
    OutcomeUnknown(#[source] Box<Self>),
    #[error(
        "the guest was started without a screen and a CD drive; `photon vm update NAME --cpu-model auto` adds them at its next start"
    )]
    Headless,
    #[error("the guest's memory could not be copied: {0}")]
    Migration(String),
    #[error("the guest may be running on another node")]
    MayRunElsewhere,
}

impl HypervisorError {
    /// Whether retrying cannot help.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Start(message) => is_permanent_message(message),
            Self::CommandFailed(_, error) => is_permanent_message(&error.desc),
            Self::OutcomeUnknown(cause) => cause.is_permanent(),
            Self::NoFreeSlot
            | Self::Headless
            | Self::Migration(_)
            | Self::NoAgent
            | Self::ReadyTimeout(..)
            | Self::NotCloneable(_)
            | Self::AgentCommandFailed(..)
            | Self::ProgramTimeout(_) => true,
            Self::AlreadyRunning
            | Self::AgentLost
            | Self::MayRunElsewhere
            | Self::Exited
            | Self::MonitorTimeout(_)
            | Self::InvalidMessage(_)
            | Self::WrongGuest(_)
            | Self::IncompatibleVersion
            | Self::File(..)
            | Self::Io(_)
            | Self::CloneInitFailed
            | Self::Mirror(_)
            | Self::Backup(_)
            | Self::DeviceNotReleased(_) => false,
        }
    }
}

fn is_permanent_message(message: &str) -> bool {
    !TRANSIENT_MESSAGES.iter().any(|fragment| message.contains(fragment))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_start_errors_are_retryable() {
        for (message, expected) in [
            ("qemu: -kernel /proc/self/fd/9: could not load kernel", true),
            (r#"qemu: -blockdev {…}: Failed to get "write" lock"#, false),
            ("qemu: cannot set up guest memory 'pc.ram': Cannot allocate memory", false),
        ] {
            assert_eq!(HypervisorError::Start(message.to_owned()).is_permanent(), expected, "{message}");
        }
    }
}
