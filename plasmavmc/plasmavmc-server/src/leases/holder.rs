//! Acquires and renews this node's lease.

use std::time::Duration;

use metadata_store::Version;

use super::HOLDS;

/// What a machine knows of its own lease. Times count from the start of the machine, and go on while it sleeps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaseHolder {
    known: Known,
    /// Its guests may run until then.
    until: Duration,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Known {
    /// Somebody may have taken it.
    #[default]
    Nothing,
    /// Somebody has, or had. Its record is at this version.
    Lost(Version),
    /// It is there to be written, if it is at this version still.
    Own(Version),
}

/// What is to be done next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// To read the record.
    Look,
    /// To end all guests that are leased: they may run elsewhere by now.
    EndGuests,
    /// To write the record, in place of the one of this version.
    Write(Version),
}

impl LeaseHolder {
    pub(crate) fn next(&self) -> LeaseAction {
        match self.known {
            Known::Nothing => LeaseAction::Look,
            Known::Lost(_) => LeaseAction::EndGuests,
            Known::Own(version) => LeaseAction::Write(version),
        }
    }

    /// The record was read: its version, and whether this machine is named there. One that is not there may have been taken and given up.
    pub(crate) fn found(&mut self, version: Version, is_own: bool) {
        self.known = if is_own { Known::Own(version) } else { Known::Lost(version) };
    }

    /// No guest that is leased runs here any more.
    pub(crate) fn ended_guests(&mut self) {
        if let Known::Lost(version) = self.known {
            self.known = Known::Own(version);
        }
    }

    /// The record was written, which began at this time.
    pub(crate) fn wrote(&mut self, version: Version, began: Duration) {
        (self.known, self.until) = (Known::Own(version), began + HOLDS);
    }

    /// The record was not written, or nobody knows.
    pub(crate) fn failed(&mut self) {
        self.known = Known::Nothing;
    }

    /// Until when guests may run.
    pub(crate) fn until(&self) -> Duration {
        self.until
    }
}
