//! The damaged node's side of a repair: reads the files again, and replaces them if they stay bad.
//!
//! The verification repeats for as long as the repair waits, so files that become readable end it.

use std::{io, sync::Arc, time::Duration};

use flaredb_engine::Engine;
use flaredb_raft::Group;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tonic::{Code, Status};

use super::{
    Part, READ_ERROR_TIMEOUT, Repair,
    consent::TURN_TIMEOUT,
    files::ReplicaFiles,
    peers::{Peer, Peers},
    transfer::{self, ScratchDir},
    verify::{self, Failure},
};
use crate::{
    identity::Claim,
    proto::v1::RepairStep,
    quarantine::Quarantine,
    space::{Disk, Mib},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between verifications, as a multiple of their duration.
const RECHECK_PAUSE_FACTOR: u32 = 3;
/// Each request for the files makes the leader flush.
const SPACE_RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long recurrent damage waits for a rebuild, before a passed verification counts again.
const RECURRENT_TIMEOUT: Duration = Duration::from_secs(60);
/// The least free space beyond the copy. The log keeps growing, and RocksDB preallocates its manifest.
const MARGIN_BYTES_MIN: u64 = 8 << 20;

/// The process must exit, so that its supervisor starts it again.
#[derive(Debug, thiserror::Error)]
#[error("restarting to repair the replica: {0}")]
pub(crate) struct Restart(&'static str);

/// Why a repair cannot proceed now.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "The node keeps its files, and rebuilds it once a voter with an intact state leads. If none exists, \
         `snapshot save --data-dir` reads a stopped replica"
    )]
    NoLeader,
    #[error("The node rebuilds it once the leader, node {leader}, is upgraded or another node leads")]
    OldLeader { leader: u64 },
    #[error("The node rebuilds it once the leader, node {leader}, consents: {reason}")]
    Refused { leader: u64, reason: String },
    #[error("The node rebuilds it once its disk has {required} free{}", .otherwise.as_deref().unwrap_or_default())]
    NoSpace { required: Mib, otherwise: Option<String> },
    #[error("The rebuild failed, and the node tries again: {0}")]
    Failed(String),
}

impl Obstacle {
    fn from_status(leader: u64, status: &Status) -> Self {
        match status.code() {
            Code::Unimplemented => Self::OldLeader { leader },
            _ => Self::Refused { leader, reason: status.message().to_owned() },
        }
    }

    fn retry_delay(&self) -> Duration {
        match self {
            Self::NoSpace { .. } => SPACE_RETRY_DELAY,
            // The turn must expire, or this node could keep the others waiting forever.
            Self::Failed(_) => TURN_TIMEOUT + SPACE_RETRY_DELAY,
            _ => Duration::ZERO,
        }
    }
}

impl From<io::Error> for Obstacle {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The free space that a copy needs: its size plus 20 %.
fn required_bytes(copy_bytes: u64) -> u64 {
    copy_bytes.saturating_add((copy_bytes / 5).max(MARGIN_BYTES_MIN))
}

/// The largest copy that fits; the inverse of [`required_bytes`].
fn copy_bytes_max(free_bytes: u64) -> u64 {
    (free_bytes / 6 * 5).min(free_bytes.saturating_sub(MARGIN_BYTES_MIN))
}

/// Whether a failed verification justifies a repair, `age` after the first report.
fn is_confirmed(failure: &Failure, age: Duration) -> bool {
    match failure {
        Failure::Damaged(_) => true,
        Failure::Unreadable(_) => age >= READ_ERROR_TIMEOUT,
        Failure::Inconclusive(_) => false,
    }
}

/// Repairs this node's replica of one region.
pub(crate) struct Rebuilder {
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) group: Group,
    pub(crate) engine: Engine,
    pub(crate) raft: flaredb_raft::Node,
    pub(crate) disk: Arc<Disk>,
    pub(crate) claim: Arc<Claim>,
    pub(crate) peers: Peers,
}

impl Rebuilder {
    /// Handles all findings, until one needs a restart.
    pub(crate) async fn run(self) -> Restart {
        tokio::select! {
            restart = self.handle_findings(Part::State) => restart,
            restart = self.handle_findings(Part::Log) => restart,
            restart = self.recheck_damaged_log() => restart,
        }
    }

    fn repair(&self) -> &Repair {
        self.quarantine.repair()
    }

    fn files(&self) -> &ReplicaFiles {
        self.repair().files()
    }

    async fn with_files<T: Send + 'static>(
        &self,
        change: impl FnOnce(&ReplicaFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let files = self.files().clone();
        spawn_blocking(move || change(&files)).await?
    }

    async fn handle_findings(&self, part: Part) -> Restart {
        loop {
            self.repair().wait_for(part).await;
            match part {
                Part::State => self.group.set_state_damaged(true),
                // Once the state is flushed, the loss of the log costs nothing that this node has applied.
                Part::Log => drop(self.group.checkpoint().await),
            }
            if let Some(restart) = self.handle_finding(part).await {
                return restart;
            }
            if part == Part::State {
                self.group.set_state_damaged(false);
            }
        }
    }

    /// Returns `None` if the replica is intact and serves again.
    async fn handle_finding(&self, part: Part) -> Option<Restart> {
        let reported_at = Instant::now();
        let mut recheck_at = reported_at;
        let mut retry_at = reported_at;
        let mut needs_repair = false;
        loop {
            sleep(POLL_INTERVAL).await;
            let finding = self.repair().finding(part)?;
            let has_peers = self.files().raft_dir().has_peers();
            if Instant::now() >= recheck_at {
                let started = Instant::now();
                let result = self.verify(part).await;
                recheck_at = Instant::now() + started.elapsed() * RECHECK_PAUSE_FACTOR;
                let is_distrusted =
                    finding.is_recurrent && has_peers && reported_at.elapsed() < RECURRENT_TIMEOUT;
                if let Err(Failure::Inconclusive(cause)) = &result {
                    let progress =
                        format!("The node keeps its files, because it cannot verify them: {cause}");
                    self.repair().set_progress(part, &progress);
                }
                needs_repair = match result {
                    Err(failure) => is_confirmed(&failure, reported_at.elapsed()),
                    Ok(()) if is_distrusted => true,
                    // The quarantine must last for as long as the empty database is in use.
                    Ok(()) if part == Part::State && self.repair().lacks_state() => {
                        return Some(self.reopen().await);
                    }
                    Ok(()) if self.repair().dismiss(part, finding.reports) => return None,
                    Ok(()) => false,
                };
            }
            if !needs_repair || !has_peers || Instant::now() < retry_at {
                continue;
            }
            let attempt = match part {
                Part::State => self.replace_state(&finding.description).await,
                Part::Log => self.replace_log().await,
            };
            match attempt {
                Ok(restart) => return Some(restart),
                Err(obstacle) => {
                    self.repair().set_progress(part, &obstacle.to_string());
                    retry_at = Instant::now() + obstacle.retry_delay();
                }
            }
        }
    }

    async fn verify(&self, part: Part) -> Result<(), Failure> {
        if part == Part::Log {
            return verify::log(self.files().raft_dir().log(), self.raft.clone()).await;
        }
        let engine = (!self.repair().lacks_state()).then(|| self.engine.clone());
        let verified = verify::state(self.files().state(), engine, self.peers.region_id()).await?;
        // A database that lost the end of its manifest is consistent, but old.
        if self.repair().lacks_state() && verified.applied_index < self.group.status().purged_index {
            return Err(Failure::Damaged("the state is older than the log".to_owned()));
        }
        Ok(())
    }

    async fn reopen(&self) -> Restart {
        if let Err(error) = self.with_files(ReplicaFiles::dismiss_report).await {
            tracing::warn!(%error, "cannot remove the report; the next start verifies the files again");
        }
        Restart("the state's files are intact now")
    }

    /// Ends the wait of a replica that has set its log aside, if that log becomes readable.
    async fn recheck_damaged_log(&self) -> Restart {
        while let Some(log) = self.files().raft_dir().damaged_log() {
            let started = Instant::now();
            let recheck = self.with_files(move |files| {
                verify::evict(&log);
                Ok(files.raft_dir().is_damaged_log_intact())
            });
            if recheck.await.unwrap_or(false) {
                return Restart("the Raft log is intact now");
            }
            sleep(POLL_INTERVAL + started.elapsed() * RECHECK_PAUSE_FACTOR).await;
        }
        std::future::pending().await
    }

    async fn leader(&self) -> Result<Peer, Obstacle> {
        let leader = self.group.leader_address().filter(|(id, _)| *id != self.peers.node_id());
        let (id, endpoint) = leader.ok_or(Obstacle::NoLeader)?;
        self.peers.connect(id, &endpoint).await.map_err(|_unreachable| Obstacle::NoLeader)
    }

    /// The next start reads the log once more, and sets it aside.
    async fn replace_log(&self) -> Result<Restart, Obstacle> {
        let leader = self.leader().await?;
        let consent = leader.request_consent(RepairStep::ReplaceLog).await;
        consent.map_err(|status| Obstacle::from_status(leader.id(), &status))?;
        Ok(Restart("the other voters can replace the damaged log"))
    }

    async fn replace_state(&self, description: &str) -> Result<Restart, Obstacle> {
        let leader = self.leader().await?;
        let refused = |status: Status| Obstacle::from_status(leader.id(), &status);
        let (chunks, total_bytes) = loop {
            let bytes_max = copy_bytes_max(self.disk.usage()?.free_bytes);
            let index_min = self.group.status().purged_index;
            let mut chunks = leader.fetch_state(index_min, bytes_max).await.map_err(refused)?;
            let total_bytes = chunks.message().await.map_err(refused)?.unwrap_or_default().total_bytes;
            if total_bytes <= bytes_max {
                break (chunks, total_bytes);
            }
            if let Some(restart) = self.free_space(&leader, total_bytes).await? {
                return Ok(restart);
            }
        };
        let progress =
            format!("The node is rebuilding it from {} of files of node {}", Mib(total_bytes), leader.id());
        self.repair().set_progress(Part::State, &progress);
        let started = Instant::now();
        let copy = transfer::receive(chunks, total_bytes, self.files().partial_state()).await?;
        let transfer_ms = started.elapsed().as_millis();
        let format = self.verify_copy(&copy, &leader).await?;
        tracing::info!(
            total_bytes,
            transfer_ms,
            total_ms = started.elapsed().as_millis(),
            "the copy is verified"
        );
        let claim = Arc::clone(&self.claim);
        let description = description.to_owned();
        let stage = move |files: &ReplicaFiles| {
            let _copy = copy;
            claim.record_format(format)?;
            files.stage_state(&description)
        };
        self.with_files(stage).await?;
        Ok(Restart("a verified copy replaces the damaged state"))
    }

    /// Returns the format of a copy that is intact and connects to the log.
    async fn verify_copy(&self, copy: &ScratchDir, leader: &Peer) -> Result<u32, Obstacle> {
        let keep_turn = async {
            loop {
                sleep(TURN_TIMEOUT / 3).await;
                // A verified copy is worth having even if the leader has changed.
                drop(leader.request_consent(RepairStep::VerifyCopy).await);
            }
        };
        let result = tokio::select! {
            result = verify::state(copy.0.clone(), None, self.peers.region_id()) => result,
            never = keep_turn => never,
        };
        match result {
            Ok(copy) if copy.applied_index >= self.group.status().purged_index => Ok(copy.format),
            Ok(_) => Err(Obstacle::Failed("the copy is older than the log".to_owned())),
            Err(failure) => {
                // The damage may be the leader's, which then steps down.
                drop(leader.inspect(true).await);
                Err(Obstacle::Failed(format!("the copy from node {} is bad: {failure}", leader.id())))
            }
        }
    }

    /// Deletes earlier archives and then the damaged state, if that makes the copy fit and the leader consents.
    async fn free_space(&self, leader: &Peer, copy_bytes: u64) -> Result<Option<Restart>, Obstacle> {
        let required = Mib(required_bytes(copy_bytes).next_multiple_of(1 << 20));
        let reclaimable_bytes = self.with_files(|files| Ok(files.reclaimable_bytes())).await?;
        let possible_bytes = self.disk.usage()?.free_bytes.saturating_add(reclaimable_bytes);
        if reclaimable_bytes == 0 || copy_bytes > copy_bytes_max(possible_bytes) {
            return Err(Obstacle::NoSpace { required, otherwise: None });
        }
        if !self.repair().lacks_state() {
            return Ok(Some(Restart("the copy fits only in place of the damaged state")));
        }
        if let Err(status) = leader.request_consent(RepairStep::DropState).await {
            let otherwise = Some(format!(", or once it may drop the damaged state: {}", status.message()));
            return Err(Obstacle::NoSpace { required, otherwise });
        }
        let is_recurrent = self.repair().finding(Part::State).is_some_and(|finding| finding.is_recurrent);
        if !is_recurrent {
            match self.verify(Part::State).await {
                Ok(()) => return Ok(Some(self.reopen().await)),
                Err(Failure::Inconclusive(cause)) => return Err(Obstacle::Failed(cause)),
                Err(_) => {}
            }
        }
        let disk = Arc::clone(&self.disk);
        let fits = move || disk.usage().is_ok_and(|usage| copy_bytes <= copy_bytes_max(usage.free_bytes));
        let delete = move |files: &ReplicaFiles| {
            files.empty_archives(&fits)?;
            if fits() {
                return Ok(());
            }
            tracing::warn!("deleting the damaged state to free space; a majority has verified its own");
            files.drop_state()
        };
        self.with_files(delete).await?;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_needs_its_size_plus_a_fifth() {
        assert_eq!(required_bytes(1_000 << 20), 1_200 << 20);
        assert_eq!(copy_bytes_max(1_200 << 20), 1_000 << 20);
        assert_eq!(required_bytes(1 << 20), 9 << 20);
        assert_eq!(copy_bytes_max(9 << 20), 1 << 20);
        assert_eq!(copy_bytes_max(1 << 20), 0);
    }

    #[test]
    fn read_errors_count_as_damage_only_if_they_last() {
        let unreadable = Failure::Unreadable("Input/output error".to_owned());
        assert!(!is_confirmed(&unreadable, READ_ERROR_TIMEOUT / 2));
        assert!(is_confirmed(&unreadable, READ_ERROR_TIMEOUT));
        assert!(is_confirmed(&Failure::Damaged("bad checksum".to_owned()), Duration::ZERO));
        assert!(!is_confirmed(&Failure::Inconclusive("Permission denied".to_owned()), Duration::MAX));
    }
}
