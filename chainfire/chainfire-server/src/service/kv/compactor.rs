//! Automatic compaction, as configured by `storage.auto_compaction_retention`.
//!
//! The log has no timestamps, so each node periodically samples its current revision, and the leader uses its
//! own samples. Samples taken as a follower are safe: the revision is at least that old. They are saved in
//! the data directory, so compaction works even if nodes restart more often than the retention period.

mod timeline;

use std::{
    fs, io,
    path::Path,
    time::{Duration, SystemTime},
};

use chainfire_proto::etcdserverpb::CompactionRequest;
use chainfire_store::internal::{Caller, command::Request as Proposal};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use self::timeline::Timeline;
use crate::{api::Api, config::Retention};

/// The sample file in the data directory.
const FILE: &str = "revisions.txt";
/// Number of samples per hour, or per retention period if that is shorter.
const SAMPLES_PER_PERIOD: u32 = 10;
const HOUR: Duration = Duration::from_secs(3_600);
/// Interval between checks in revision mode.
const REVISION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs automatic compaction. Only the leader proposes compactions.
pub(super) async fn compact(api: &Api, retention: Retention) {
    match retention {
        Retention::All => std::future::pending().await,
        Retention::Time(time) => compact_by_age(api, time).await,
        Retention::Revisions(retained) => compact_by_count(api, retained).await,
    }
}

fn ticker(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn compact_by_count(api: &Api, retained: u64) {
    let retained = i64::try_from(retained).unwrap_or(i64::MAX);
    let mut ticks = ticker(REVISION_CHECK_INTERVAL);
    loop {
        ticks.tick().await;
        compact_up_to(api, api.store.revision() - retained).await;
    }
}

async fn compact_by_age(api: &Api, retention: Duration) {
    let file = api.disk.folder().join(FILE);
    let started_at = Instant::now();
    let mut timeline = fs::read_to_string(&file)
        .map_or_else(|_none| Timeline::default(), |text| Timeline::parse(&text, unix_time_ms()));
    let mut ticks = ticker(retention.min(HOUR) / SAMPLES_PER_PERIOD);
    loop {
        ticks.tick().await;
        let now = milliseconds(started_at.elapsed());
        if timeline.record(now, api.store.revision()) {
            save_timeline(&file, timeline.serialize(now, unix_time_ms())).await;
        }
        if let Some(revision) = timeline.newest_at(now.saturating_sub(milliseconds(retention))) {
            compact_up_to(api, revision).await;
        }
    }
}

fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn unix_time_ms() -> i64 {
    milliseconds(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Saves the samples. A failure only means that history is retained longer after a restart.
async fn save_timeline(file: &Path, text: String) {
    let file = file.to_owned();
    let result = tokio::task::spawn_blocking(move || replace(&file, &text)).await;
    if let Err(error) = result.map_err(io::Error::other).flatten() {
        tracing::debug!(%error, "failed to save the revision timeline");
    }
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(new, file)
}

async fn compact_up_to(api: &Api, revision: i64) {
    let is_new = api.store.compacted().is_ok_and(|compacted| revision > compacted);
    if !is_new || !api.is_leader() || revision > api.store.revision() {
        return;
    }
    let compaction = Proposal::Compaction(CompactionRequest { revision, physical: false });
    match api.propose(Caller::default(), compaction).await {
        Ok(_) => tracing::info!(revision, "compacted history"),
        Err(status) => tracing::debug!(%status, revision, "automatic compaction failed; retrying"),
    }
}
