//! Hypervisor errors.

use std::{io, path::PathBuf, time::Duration};

use uuid::Uuid;

/// What QEMU says when something is in its way that goes by itself: another process has a disk for a moment, or the machine has no memory.
const PASSING: [&str; 3] = ["\" lock", "Cannot allocate memory", "temporarily unavailable"];

/// Why a guest is not as it is wanted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HypervisorError {
    /// What QEMU says of that.
    #[error("the guest cannot be started: {0}")]
    Start(String),
    #[error("the guest is already running")]
    Runs,
    #[error("the guest has ended")]
    Ended,
    #[error("QEMU has not answered for {} s", .0.as_secs())]
    Silent(Duration),
    /// The name of a command in its protocol.
    #[error("QEMU refuses {0}")]
    Refused(&'static str, #[source] qapi_spec::Error),
    #[error("QEMU sent an invalid message")]
    Unclear(#[from] serde_json::Error),
    /// Somebody has changed its folder.
    #[error("another guest runs in the folder of {0}")]
    Stranger(Uuid),
    /// A newer one, which was replaced by this one.
    #[error(
        "another version of this program started the guest, which keeps running; only that version can manage it"
    )]
    Foreign,
    #[error("{} cannot be opened", .0.display())]
    File(PathBuf, #[source] io::Error),
    #[error("the guest's folder cannot be used")]
    Folder(#[from] io::Error),
    /// What QEMU says of that.
    #[error("the copy of a disk at another node failed: {0}")]
    Copy(String),
    /// It may not have booted yet.
    #[error("the guest has not released {0}; it may still use it")]
    Held(Uuid),
    #[error("the guest has no port left for another device; it gets more when it is started again")]
    Full,
    #[error("the guest has no agent that answers; install and start qemu-guest-agent there")]
    NoAgent,
    #[error("the guest has not written {:?} to its console within {} s", .0, .1.as_secs())]
    Mute(String, Duration),
    /// What it says of that itself.
    #[error("the guest cannot be cloned: {0}")]
    Unfit(String),
    /// Others may have the same.
    #[error("the clone did not reset its identity and random seed, and was stopped")]
    Unborn,
    #[error("the guest's agent refuses {0}")]
    Unable(&'static str, #[source] qapi_spec::Error),
    #[error("the program is still running after {} s", .0.as_secs())]
    Late(Duration),
    #[error(
        "the guest was started without a screen and a CD drive; `photon vm update NAME --cpu-model auto` adds them at its next start"
    )]
    Headless,
    #[error("the guest's memory could not be copied: {0}")]
    Migration(String),
    #[error("the guest may be running on another node")]
    Elsewhere,
}

impl HypervisorError {
    /// Whether it does not help to try again.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Start(why) => is_lasting(why),
            Self::Refused(_, error) => is_lasting(&error.desc),
            Self::Full
            | Self::Headless
            | Self::Migration(_)
            | Self::NoAgent
            | Self::Mute(..)
            | Self::Unfit(_)
            | Self::Unable(..)
            | Self::Late(_) => true,
            Self::Runs
            | Self::Elsewhere
            | Self::Ended
            | Self::Silent(_)
            | Self::Unclear(_)
            | Self::Stranger(_)
            | Self::Foreign
            | Self::File(..)
            | Self::Folder(_)
            | Self::Unborn
            | Self::Copy(_)
            | Self::Held(_) => false,
        }
    }
}

fn is_lasting(words: &str) -> bool {
    !PASSING.iter().any(|passing| words.contains(passing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes_by_itself_is_tried_again() {
        for (why, expected) in [
            ("qemu: -kernel /proc/self/fd/9: could not load kernel", true),
            (r#"qemu: -blockdev {…}: Failed to get "write" lock"#, false),
            ("qemu: cannot set up guest memory 'pc.ram': Cannot allocate memory", false),
        ] {
            assert_eq!(HypervisorError::Start(why.to_owned()).is_lasting(), expected, "{why}");
        }
    }
}
