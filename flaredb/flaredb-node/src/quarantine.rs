//! Takes a divergent replica out of service and reports it as not ready until it is replaced.
//!
//! The replica's log is correct, so it continues to replicate and vote. Its state is not, so it serves no
//! reads, proposes no writes and does not stand for election. The quarantine is persisted in the data
//! directory and survives restarts. To end it, remove the node and add a new one with an empty directory.
//!
//! A replica with damaged or unreadable files is quarantined too, but only until they are intact again; see
//! [`crate::repair`]. It stands for election as a last resort, because its log may have entries that the
//! intact replicas lack. It then passes them on, and hands over. The same holds for a replica that has
//! [stalled](crate::stall).

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use flaredb_raft::Group;
use photon_runtime::Condition;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    identity,
    metrics::Metrics,
    repair::{Repair, peers::Peers},
    stall::Stall,
};

pub(crate) const FILE: &str = "quarantine.json";
/// How often a quarantined replica checks the leadership.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this long without a leader, the intact replicas cannot win an election.
const LAST_RESORT_DELAY_MS: u64 = 3_000;

/// The replica is quarantined. The caller should retry on another node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this node is quarantined: {0}")]
pub struct Quarantined(pub String);

/// The contents of the quarantine file.
#[derive(Debug, Serialize, Deserialize)]
struct Marker {
    since_s: u64,
    reason: String,
}

/// The quarantine state of this node's replica.
#[derive(Debug)]
pub struct Quarantine {
    dir: PathBuf,
    /// How the replica differs from the others.
    divergence: watch::Sender<Option<String>>,
    /// Mirrors `divergence.is_some()`, because every request checks it.
    is_divergent: AtomicBool,
    repair: Repair,
    stall: Stall,
}

impl Quarantine {
    /// Loads the persisted quarantine state. A malformed file counts as a quarantine.
    ///
    /// # Errors
    /// Fails if the file exists but cannot be read.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let reason = match fs::read(dir.join(FILE)) {
            Ok(text) => Some(serde_json::from_slice(&text).map_or_else(
                |error| format!("{FILE} exists but cannot be read: {error}"),
                |marker: Marker| marker.reason,
            )),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Self {
            dir: dir.to_owned(),
            is_divergent: AtomicBool::new(reason.is_some()),
            divergence: watch::Sender::new(reason),
            repair: Repair::new(dir),
            stall: Stall::default(),
        })
    }

    pub(crate) fn repair(&self) -> &Repair {
        &self.repair
    }

    pub(crate) fn stall(&self) -> &Stall {
        &self.stall
    }

    /// Waits until the replica is quarantined because it applies nothing. A stream that waits for changes must
    /// then end, so that its client turns to another node.
    pub async fn wait_for_stall(&self) -> Quarantined {
        let mut reason = self.stall.subscribe();
        // `self` owns the sender.
        let reason = reason.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        Quarantined(reason.unwrap_or_default())
    }

    pub(crate) fn is_divergent(&self) -> bool {
        self.is_divergent.load(Ordering::Acquire)
    }

    /// Returns the reason for the quarantine, if one is active.
    pub fn reason(&self) -> Option<String> {
        self.repair.reason().or_else(|| self.divergence.borrow().clone()).or_else(|| self.stall.reason())
    }

    /// Checks that the replica may serve a request.
    ///
    /// # Errors
    /// [`Quarantined`] if a quarantine is active. The client should retry on another node.
    pub fn check(&self) -> Result<(), Quarantined> {
        if !self.is_active() {
            return Ok(());
        }
        Err(Quarantined(self.reason().unwrap_or_default()))
    }

    /// Whether the replica is quarantined.
    pub fn is_active(&self) -> bool {
        self.is_divergent() || self.repair.is_active() || self.stall.is_active()
    }

    /// Quarantines the replica and persists the reason.
    pub(crate) fn begin(&self, reason: String) {
        tracing::error!(reason, "this replica differs from the others and is quarantined; replace this node");
        if let Err(error) = self.persist(&reason) {
            tracing::error!(%error, "could not persist the quarantine; it ends with this process");
        }
        self.is_divergent.store(true, Ordering::Release);
        self.divergence.send_replace(Some(reason));
    }

    fn persist(&self, reason: &str) -> io::Result<()> {
        let since_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let text = serde_json::to_vec(&Marker { since_s, reason: reason.to_owned() })?;
        identity::write_durably(&self.dir, &self.dir.join(FILE), &text)
    }
}

/// Keeps a quarantined replica from serving and leading.
pub(crate) struct Enforcer {
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) group: Group,
    pub(crate) peers: Peers,
    pub(crate) metrics: Metrics,
    pub(crate) ready: Condition,
    /// Closes the open streams. Those of a damaged replica stay open, because a bad block only fails a read.
    pub(crate) serving: CancellationToken,
}

impl Enforcer {
    /// Follows the quarantine as it begins and ends. Never returns.
    pub(crate) async fn run(self) {
        let mut divergence = self.quarantine.divergence.subscribe();
        let mut damage = self.quarantine.repair.subscribe();
        let mut stall = self.quarantine.stall.subscribe();
        loop {
            if let Some(reason) = self.quarantine.reason() {
                self.enforce(&reason).await;
                sleep(POLL_INTERVAL).await;
                continue;
            }
            self.ready.ok();
            self.metrics.quarantine_ended();
            self.group.set_electable(true);
            tokio::select! {
                _ = divergence.changed() => {}
                _ = damage.changed() => {}
                _ = stall.changed() => {}
            }
        }
    }

    async fn enforce(&self, reason: &str) {
        self.ready.not_ready(format!("quarantined: {reason}"));
        self.metrics.quarantined();
        if self.quarantine.is_divergent() {
            self.serving.cancel();
        }
        let status = self.group.status();
        let is_leaderless = !self.group.leads() && status.leader_contact_ms > LAST_RESORT_DELAY_MS;
        // The token is also cancelled while the process drains.
        self.group.set_electable(is_leaderless && !self.serving.is_cancelled());
        if self.group.leads()
            && let Some(successor) = self.peers.successor(&status, status.last_log_index).await
            && let Err(error) = self.group.transfer_leader(Some(successor)).await
        {
            tracing::warn!(%error, "quarantined, but the leadership transfer failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantine_survives_restart() {
        let dir = tempfile::tempdir().unwrap();
        let quarantine = Quarantine::open(dir.path()).unwrap();
        quarantine.check().unwrap();
        assert!(!quarantine.is_active());
        quarantine.begin("row 7".to_owned());
        assert!(quarantine.check().unwrap_err().to_string().ends_with("quarantined: row 7"));
        let reopened = Quarantine::open(dir.path()).unwrap();
        assert_eq!(reopened.reason().as_deref(), Some("row 7"));
        assert!(reopened.is_active());
    }

    #[test]
    fn malformed_marker_counts_as_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(Quarantine::open(dir.path()).unwrap().check().is_err());
    }
}
