//! Repairs a replica whose files are damaged. It gives up nothing until the replacement is complete.
//!
//! A failed read only raises a suspicion, which quarantines the replica. [`rebuild`] reads the files again,
//! and ends the quarantine if they are intact. Otherwise the repair depends on the part:
//!
//! - **State.** The replica keeps voting and stores the whole log. It fetches the leader's files, verifies
//!   them, and swaps them in at the next start. If the state cannot be opened, it does so without one.
//! - **Log.** The replica keeps its state, and rejoins like a voter with a new disk. A running replica keeps
//!   voting until the others have a quorum without it.
//!
//! The leader decides whose turn it is ([`consent`]). A node without peers holds the only copy, so it changes
//! nothing.

pub(crate) mod consent;
pub(crate) mod files;
mod mounts;
pub(crate) mod peers;
mod planted;
pub(crate) mod rebuild;
pub(crate) mod start;
mod transfer;
mod verify;

use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use flaredb_engine::is_read_error;
use flaredb_raft::RaftDir;
use tokio::sync::watch;

use self::files::ReplicaFiles;

/// How long reads must keep failing to count as damage. Shared storage often returns within seconds.
const READ_ERROR_TIMEOUT: Duration = Duration::from_secs(20);

/// The next step of a node with peers, until the repair reports a more exact one.
const CHECKING: &str = "The node reads the files again, and rebuilds it from its peers if the damage is real";

/// A part of a running replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    State,
    Log,
}

/// Suspected or confirmed damage of one part.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    description: String,
    /// What the repair does or waits for.
    progress: Option<String>,
    /// The number of failed operations so far.
    reports: u64,
    /// The same error has returned after a verification passed, so the verification cannot see its cause.
    is_recurrent: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    state: Option<Finding>,
    log: Option<Finding>,
}

impl Findings {
    fn get(&self, part: Part) -> Option<&Finding> {
        match part {
            Part::State => self.state.as_ref(),
            Part::Log => self.log.as_ref(),
        }
    }

    fn slot(&mut self, part: Part) -> &mut Option<Finding> {
        match part {
            Part::State => &mut self.state,
            Part::Log => &mut self.log,
        }
    }
}

/// The damage that this process knows of.
#[derive(Debug)]
pub(crate) struct Repair {
    files: ReplicaFiles,
    findings: watch::Sender<Findings>,
    /// Whether there is a finding. Every request checks this.
    is_active: AtomicBool,
    /// Whether this process runs with an empty database in place of the damaged one.
    lacks_state: AtomicBool,
}

impl Repair {
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            files: ReplicaFiles::new(dir),
            findings: watch::Sender::default(),
            is_active: AtomicBool::new(false),
            lacks_state: AtomicBool::new(false),
        }
    }

    pub(crate) fn files(&self) -> &ReplicaFiles {
        &self.files
    }

    pub(crate) fn raft_dir(&self) -> &RaftDir {
        self.files.raft_dir()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    pub(crate) fn is_damaged(&self, part: Part) -> bool {
        self.is_active() && self.findings.borrow().get(part).is_some()
    }

    pub(crate) fn lacks_state(&self) -> bool {
        self.lacks_state.load(Ordering::Acquire)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Findings> {
        self.findings.subscribe()
    }

    /// Records a failed read or check, and quarantines the replica. Blocks.
    pub(crate) fn report(&self, part: Part, description: &str) {
        self.findings.send_if_modified(|findings| {
            if let Some(finding) = findings.slot(part) {
                finding.reports += 1;
                return false;
            }
            tracing::error!(description, "the replica is damaged or unreadable");
            // Every start verifies the whole log, so its damage needs no record.
            if part == Part::State
                && let Err(error) = self.files.write_report(description)
            {
                tracing::error!(%error, "cannot record the damage");
            }
            let is_recurrent = part == Part::State && self.files.is_recurrent(description);
            let description = description.to_owned();
            *findings.slot(part) = Some(Finding { description, progress: None, reports: 1, is_recurrent });
            self.is_active.store(true, Ordering::Release);
            true
        });
    }

    fn finding(&self, part: Part) -> Option<Finding> {
        self.findings.borrow().get(part).cloned()
    }

    pub(crate) async fn wait_for(&self, part: Part) {
        // `self` owns the sender.
        drop(self.subscribe().wait_for(|findings| findings.get(part).is_some()).await);
    }

    /// Ends a finding after a passed verification, unless it has had more than `reports` reports. Returns
    /// whether it ended. Blocks.
    fn dismiss(&self, part: Part, reports: u64) -> bool {
        self.findings.send_if_modified(|findings| {
            if findings.get(part).is_none_or(|finding| finding.reports != reports) {
                return false;
            }
            if part == Part::State
                && let Err(error) = self.files.dismiss_report()
            {
                tracing::warn!(%error, "cannot remove the report; the next start verifies the files again");
            }
            tracing::warn!(?part, "the files are intact now, so the errors were temporary; check the disk");
            *findings.slot(part) = None;
            self.is_active.store(findings.state.is_some() || findings.log.is_some(), Ordering::Release);
            true
        })
    }

    fn set_progress(&self, part: Part, progress: &str) {
        self.findings.send_if_modified(|findings| {
            let Some(finding) = findings.slot(part) else { return false };
            let previous = finding.progress.replace(progress.to_owned());
            let has_changed = previous.as_deref() != Some(progress);
            if has_changed {
                tracing::warn!(?part, progress, "repairing the replica");
            }
            has_changed
        });
    }

    /// Describes the damage and the next step, if there is any damage.
    pub(crate) fn reason(&self) -> Option<String> {
        let finding = self.finding(Part::State).or_else(|| self.finding(Part::Log))?;
        Some(self.explain(&finding.description, finding.progress.as_deref()))
    }

    fn explain(&self, description: &str, progress: Option<&str>) -> String {
        let remedy = if self.raft_dir().has_peers() {
            progress.unwrap_or(CHECKING).to_owned()
        } else {
            format!(
                "This node knows of no other voter to repair it from, and continues by itself if the files become \
                 readable. Restore a backup (`photon restore --rebuild`, or `snapshot restore` with a new data \
                 directory). To get the data that is intact, stop the node and run `snapshot save FILE --data-dir {}`, \
                 or create the file {} and restart. If other voters do exist, move the data directory away and restart",
                self.files.dir().display(),
                self.files.accept_loss_path().display()
            )
        };
        format!("the replica is damaged or unreadable: {description}. {remedy}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_during_a_verification_keeps_the_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        let repair = Repair::new(dir.path());
        repair.report(Part::State, "bad block");
        repair.report(Part::State, "bad block");

        assert!(!repair.dismiss(Part::State, 1));
        assert!(repair.is_active());
        assert!(repair.dismiss(Part::State, 2));
        assert!(!repair.is_active());
    }

    #[test]
    fn only_repeated_corruption_is_recurrent() {
        let dir = tempfile::tempdir().unwrap();
        let repair = Repair::new(dir.path());
        let is_recurrent = |description| {
            repair.report(Part::State, description);
            let finding = repair.finding(Part::State).unwrap();
            assert!(repair.dismiss(Part::State, 1));
            finding.is_recurrent
        };

        assert!(!is_recurrent("out-of-order keys in 7.sst"));
        assert!(is_recurrent("out-of-order keys in 7.sst"));
        assert!(!is_recurrent("7.sst: Input/output error"));
        assert!(!is_recurrent("7.sst: Input/output error"));
    }
}
