//! Audits: consistency checks that compare the replicas' data.
//!
//! The leader periodically appends an audit entry to the log. In every service this entry is a
//! [`FlareRequest`] whose first byte distinguishes it from all other commands. Each replica takes a snapshot
//! at the entry's index, so all snapshots are of the same state, and hashes the next range of rows in the
//! background. The leader collects the hashes. If they differ, it appends the hash of the majority of voters
//! as the verdict, and any replica with a different hash quarantines itself. Each audit covers a bounded
//! number of bytes and the next one resumes after it, so the cost does not grow with the data.

mod lead;
mod peers;

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use flaredb_engine::Snapshot;
use flaredb_proto::v1::{AuditState, AuditVerdict, FlareRequest, flare_request::Command};
use prost::Message as _;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

pub(crate) use self::lead::run_audits;
pub use self::{
    lead::Schedule,
    peers::{AuditsHandler, AuditsService},
};
pub use crate::deprecated::Answers;
use crate::{metrics::Metrics, quarantine::Quarantine, repair::Part};

/// The first byte of an encoded audit and of an encoded verdict: the protobuf field number and wire type.
const TAGS: [u8; 2] = [(11 << 3) | 2, (12 << 3) | 2];
/// Limits hashing to 50 MiB/s.
const PAUSE_PER_MIB: Duration = Duration::from_millis(20);
const RETAINED_AUDITS_MAX: usize = 16;
/// How long a replica may take to apply an audit entry and hash its range.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Whether an encoded command is an audit or a verdict.
pub fn is_audit(command: &[u8]) -> bool {
    command.first().is_some_and(|tag| TAGS.contains(tag))
}

/// One replica's result of an audit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The SHA-256 of the audited range.
    pub hash: [u8; 32],
    /// The start of the next range, or `None` if this was the last one.
    pub next: Option<Vec<u8>>,
}

/// The local result and the verdict of one audit, which may arrive in either order.
#[derive(Debug, Default)]
struct Audit {
    local: Option<Finding>,
    verdict: Option<Bytes>,
}

/// A range of rows waiting to be hashed.
#[derive(Debug)]
struct HashJob {
    index: u64,
    snapshot: Snapshot,
    audit: AuditState,
}

/// This replica's side of the audits.
#[derive(Debug)]
pub struct Auditor {
    quarantine: Arc<Quarantine>,
    metrics: Metrics,
    audits: Mutex<BTreeMap<u64, Audit>>,
    /// The log index of the last audit that this replica hashed.
    last_hashed: watch::Sender<u64>,
    /// The next job. A newer one replaces it, because the leader waits only for the newest audit and a
    /// restarting replica replays all audits in its log in one burst.
    pending: Mutex<Option<HashJob>>,
    job_ready: Notify,
}

impl Auditor {
    /// Creates an auditor with no audit history.
    pub fn new(quarantine: Arc<Quarantine>, metrics: Metrics) -> Self {
        Self {
            quarantine,
            metrics,
            audits: Mutex::default(),
            last_hashed: watch::Sender::new(0),
            pending: Mutex::default(),
            job_ready: Notify::new(),
        }
    }

    /// Handles an audit or verdict log entry. `state` must be applied up to `index`.
    pub fn reached(&self, index: u64, command: &[u8], state: &flaredb_engine::Region) {
        match FlareRequest::decode(command).map(|request| request.command) {
            Ok(Some(Command::AuditState(audit))) => match state.snapshot() {
                Ok(snapshot) => {
                    *self.lock_pending() = Some(HashJob { index, snapshot, audit });
                    self.job_ready.notify_one();
                }
                Err(error) => tracing::warn!(index, %error, "cannot take a snapshot for an audit"),
            },
            Ok(Some(Command::AuditVerdict(AuditVerdict { index, hash }))) => {
                self.update_audit(index, |audit| audit.verdict = Some(hash));
            }
            _ => {}
        }
    }

    /// Hashes pending ranges one at a time. Never returns.
    pub async fn work(self: Arc<Self>) {
        loop {
            let next = self.lock_pending().take();
            let Some(HashJob { index, snapshot, audit }) = next else {
                self.job_ready.notified().await;
                continue;
            };
            let hash = move || snapshot.hash_part(&audit.cursor, audit.bytes_max, PAUSE_PER_MIB);
            match tokio::task::spawn_blocking(hash).await {
                Ok(Ok((hash, next))) => {
                    self.update_audit(index, |audit| audit.local = Some(Finding { hash, next }));
                    self.metrics.audited();
                    self.last_hashed.send_replace(index);
                }
                Ok(Err(error)) => tracing::error!(index, %error, "cannot read the rows of an audit"),
                Err(error) => tracing::error!(index, %error, "the audit hashing task failed"),
            }
        }
    }

    fn lock_pending(&self) -> MutexGuard<'_, Option<HashJob>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_quarantined(&self) -> bool {
        self.quarantine.is_active()
    }

    /// Returns the log index of the last audit that this replica hashed, or 0 if it has hashed none.
    pub fn last(&self) -> u64 {
        *self.last_hashed.borrow()
    }

    /// Waits for this replica's result of the audit at `index`. Returns `None` on timeout, or if the state is
    /// damaged.
    pub async fn finding(&self, index: u64) -> Option<Finding> {
        let mut last_hashed = self.last_hashed.subscribe();
        let wait_for_finding = async {
            loop {
                last_hashed.mark_unchanged();
                if let Some(finding) = self.audits().get(&index).and_then(|audit| audit.local.clone()) {
                    return Some(finding);
                }
                last_hashed.changed().await.ok()?;
            }
        };
        tokio::select! {
            biased;
            finding = timeout(TIMEOUT, wait_for_finding) => finding.ok().flatten(),
            () = self.quarantine.repair().wait_for(Part::State) => None,
        }
    }

    fn audits(&self) -> MutexGuard<'_, BTreeMap<u64, Audit>> {
        self.audits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update_audit(&self, index: u64, change: impl FnOnce(&mut Audit)) {
        let mut audits = self.audits();
        let audit = audits.entry(index).or_default();
        change(audit);
        let divergence = divergence_reason(index, audit);
        while audits.len() > RETAINED_AUDITS_MAX {
            audits.pop_first();
        }
        drop(audits);
        if let Some(reason) = divergence.filter(|_| !self.quarantine.is_divergent()) {
            self.quarantine.begin(reason);
        }
    }
}

/// Describes the mismatch if the local hash differs from the verdict.
fn divergence_reason(index: u64, audit: &Audit) -> Option<String> {
    let local = audit.local.as_ref()?;
    let verdict = audit.verdict.as_ref()?;
    (local.hash[..] != verdict[..]).then(|| {
        let local = short_hex(&local.hash);
        let majority = short_hex(verdict);
        format!(
            "at log index {index} this replica's rows have the hash {local}…, but the majority has {majority}…"
        )
    })
}

/// Formats the first bytes of a hash for display.
fn short_hex(hash: &[u8]) -> String {
    hash.iter().take(6).fold(String::new(), |mut text, byte| {
        let _infallible = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests {
    use flaredb_engine::{Engine, Options, RegionId};

    use super::*;

    fn finding(hash: u8) -> Finding {
        Finding { hash: [hash; 32], next: None }
    }

    fn auditor(dir: &std::path::Path) -> Auditor {
        Auditor::new(Arc::new(Quarantine::open(dir).unwrap()), Metrics::default())
    }

    #[test]
    fn audits_and_verdicts_are_identified_by_first_byte() {
        let encode = |command| FlareRequest { command: Some(command) }.encode_to_vec();
        assert!(is_audit(&encode(Command::AuditState(AuditState { cursor: "c".into(), bytes_max: 1 }))));
        assert!(is_audit(&encode(Command::AuditState(AuditState::default()))));
        assert!(is_audit(&encode(Command::AuditVerdict(AuditVerdict::default()))));
        assert!(!is_audit(&encode(Command::CasPut(Default::default()))) && !is_audit(b""));
    }

    #[test]
    fn divergent_replica_is_quarantined_in_either_arrival_order() {
        for verdict_first in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let auditor = auditor(dir.path());
            let verdict = |audit: &mut Audit| audit.verdict = Some(vec![1; 32].into());
            if verdict_first {
                auditor.update_audit(5, verdict);
                auditor.update_audit(5, |audit| audit.local = Some(finding(2)));
            } else {
                auditor.update_audit(5, |audit| audit.local = Some(finding(2)));
                auditor.update_audit(5, verdict);
            }
            let reason = auditor.quarantine.reason().unwrap();
            assert!(reason.contains("log index 5") && reason.contains("020202020202…"), "{reason}");
        }
    }

    #[tokio::test]
    async fn only_newest_pending_audit_is_hashed() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(&dir.path().join("state"), Options::default()).unwrap();
        let state = engine.region(RegionId(1)).unwrap();
        let auditor = Arc::new(auditor(dir.path()));
        let command = Some(Command::AuditState(AuditState { bytes_max: 1 << 20, ..AuditState::default() }));
        let command = FlareRequest { command }.encode_to_vec();
        (5..=7).for_each(|index| auditor.reached(index, &command, &state));
        tokio::select! {
            () = Arc::clone(&auditor).work() => {}
            found = auditor.finding(7) => assert!(found.is_some()),
        }
        assert_eq!(auditor.audits().keys().copied().collect::<Vec<_>>(), [7]);
    }

    #[test]
    fn matching_replica_is_not_quarantined_and_history_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let auditor = auditor(dir.path());
        for index in 0..100 {
            auditor.update_audit(index, |audit| audit.local = Some(finding(3)));
            auditor.update_audit(index, |audit| audit.verdict = Some(vec![3; 32].into()));
        }
        assert!(auditor.quarantine.reason().is_none());
        assert_eq!(auditor.audits().len(), RETAINED_AUDITS_MAX);
    }
}
