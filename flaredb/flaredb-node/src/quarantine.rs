//! Takes a divergent replica out of service and reports it as not ready until it is replaced.
//!
//! The replica's log is correct, so it continues to replicate and vote. Its state is not, so it serves no
//! reads, proposes no writes and does not stand for election. The quarantine is persisted in the data
//! directory and survives restarts. To end it, remove the node and add a new one with an empty directory.
//!
//! A replica with damaged files is quarantined too, but only until its peers can rebuild it; see
//! [`crate::repair`].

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
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use crate::{
    identity,
    metrics::Metrics,
    repair::{DamageError, Repair},
};

pub(crate) const FILE: &str = "quarantine.json";
/// How often a quarantined leader tries to transfer leadership.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);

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
    reason: watch::Sender<Option<String>>,
    /// Mirrors `reason.is_some()`, because every request checks it.
    active: AtomicBool,
    repair: Repair,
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
        let active = AtomicBool::new(reason.is_some());
        Ok(Self { dir: dir.to_owned(), reason: watch::Sender::new(reason), active, repair: Repair::new(dir) })
    }

    pub(crate) fn repair(&self) -> &Repair {
        &self.repair
    }

    /// Records damage and stops serving. Blocks.
    pub(crate) fn report_damage(&self, description: &str) {
        let damage = self.repair.record(description);
        self.reason.send_replace(Some(damage.to_string()));
        self.active.store(true, Ordering::Release);
    }

    /// Returns the reason for the quarantine, if one is active.
    pub fn reason(&self) -> Option<String> {
        self.reason.borrow().clone()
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
        self.active.load(Ordering::Acquire)
    }

    /// Quarantines the replica and persists the reason.
    pub(crate) fn begin(&self, reason: String) {
        tracing::error!(reason, "this replica differs from the others and is quarantined; replace this node");
        if let Err(error) = self.persist(&reason) {
            tracing::error!(%error, "could not persist the quarantine; it ends with this process");
        }
        self.reason.send_replace(Some(reason));
        self.active.store(true, Ordering::Release);
    }

    fn persist(&self, reason: &str) -> io::Result<()> {
        let since_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let text = serde_json::to_vec(&Marker { since_s, reason: reason.to_owned() })?;
        identity::write_durably(&self.dir, &self.dir.join(FILE), &text)
    }
}

/// Waits for a quarantine and enforces it. Returns an error when the process must restart to rebuild the
/// replica.
pub(crate) async fn enforce(
    quarantine: Arc<Quarantine>,
    group: Group,
    metrics: Metrics,
    ready: Condition,
    serving: CancellationToken,
) -> Result<(), DamageError> {
    ready.ok();
    let mut reason = quarantine.reason.subscribe();
    let Ok(reason) = reason.wait_for(Option::is_some).await.map(|reason| reason.clone()) else {
        return Ok(());
    };
    ready.not_ready(format!("quarantined: {}", reason.unwrap_or_default()));
    metrics.quarantined();
    group.set_electable(false);
    serving.cancel();
    let has_peers = || quarantine.repair.raft_dir().has_peers();
    // Once the state is flushed, truncating a damaged log loses nothing.
    if quarantine.repair.damage().is_some()
        && !has_peers()
        && let Err(error) = group.checkpoint().await
    {
        tracing::warn!(%error, "cannot flush the damaged replica");
    }
    let mut tick = interval(TRANSFER_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if group.leads()
            && let Err(error) = group.transfer_leader(None).await
        {
            tracing::warn!(%error, "quarantined, but the leadership transfer failed");
        }
        // While the others need this replica's vote, restarting would stop the cluster.
        if let Some(damage) = quarantine.repair.damage()
            && has_peers()
            && group.can_be_rebuilt().await
        {
            return Err(damage);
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
