//! Verifies the checksums of the database and the log, at start-up and in the background.
//!
//! Every node scrubs its own files, with or without a leader. The engine reports a damaged table to its
//! listener.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use flaredb_engine::{Engine, EngineError, VerifyCursor};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    audit::Schedule,
    quarantine::Quarantine,
    repair::{Part, start::Verification},
};

const STEP_BYTES: usize = 1 << 20;
/// The pause after each step, which limits a scrub to 50 MiB/s.
const STEP_PAUSE: Duration = Duration::from_millis(20);
const BRIEF_VERIFICATION: Duration = Duration::from_millis(250);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Verifies the database before the node serves. Blocks.
pub(crate) fn verify_at_start(engine: &Engine, verification: Verification) -> Result<(), EngineError> {
    let started = Instant::now();
    let mut cursor = VerifyCursor::default();
    while let Some(next) = engine.verify(&cursor, STEP_BYTES)? {
        if verification != Verification::Full && started.elapsed() > BRIEF_VERIFICATION {
            break;
        }
        cursor = next;
    }
    Ok(())
}

/// The background scrub of one node.
pub(crate) struct Scrubber {
    pub(crate) engine: Engine,
    pub(crate) raft: flaredb_raft::Node,
    pub(crate) quarantine: Arc<Quarantine>,
}

impl Scrubber {
    /// Verifies the next part of the database and the next log file in each interval, until it is dropped.
    pub(crate) async fn run(self, schedule: Schedule) {
        let mut cursor = VerifyCursor::default();
        for turn in 0..usize::MAX {
            sleep(schedule.every).await;
            if let Err(error) = self.verify_tables(&mut cursor, schedule.bytes_max).await {
                tracing::error!(?error, "the database failed its verification");
            }
            if let Err(error) = self.verify_log(turn).await {
                tracing::error!(%error, "cannot verify the Raft log");
            }
        }
    }

    async fn verify_tables(&self, cursor: &mut VerifyCursor, bytes_max: u64) -> Result<(), BoxError> {
        for _step in 0..bytes_max.div_ceil(STEP_BYTES as u64) {
            let engine = self.engine.clone();
            let start = std::mem::take(cursor);
            let Some(next) = spawn_blocking(move || engine.verify(&start, STEP_BYTES)).await?? else { break };
            *cursor = next;
            sleep(STEP_PAUSE).await;
        }
        Ok(())
    }

    async fn verify_log(&self, turn: usize) -> Result<(), BoxError> {
        let raft = self.raft.clone();
        let quarantine = Arc::clone(&self.quarantine);
        let verify = move || -> Result<(), BoxError> {
            if let Some(description) = raft.find_log_damage(turn)? {
                quarantine.repair().report(Part::Log, &description);
            }
            Ok(())
        };
        spawn_blocking(verify).await?
    }
}
