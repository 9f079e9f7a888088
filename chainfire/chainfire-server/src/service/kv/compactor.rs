//! Forgets history by itself, as much as `storage.auto_compaction_retention` allows.
//!
//! How old a revision is, no log says. So each node notes now and then which revision is the newest one, and the node that
//! leads goes by its own notes: a revision that a follower noted was there at that time at the latest. The notes are in a file
//! of the data folder, so a cluster whose nodes are started anew every day forgets what is a day old all the same.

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

/// Where the notes are, in the data folder.
const FILE: &str = "revisions.txt";
/// Notes for each retained hour, or for all that is retained if that is less.
const NOTES: u32 = 10;
const HOUR: Duration = Duration::from_secs(3_600);
/// How often it is looked whether there are too many revisions.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// Compacts history, whenever this node leads, for as long as it is polled.
pub(super) async fn compact(api: &Api, retention: Retention) {
    match retention {
        Retention::All => std::future::pending().await,
        Retention::Time(time) => by_time(api, time).await,
        Retention::Revisions(kept) => by_number(api, kept).await,
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn by_number(api: &Api, kept: u64) {
    let kept = i64::try_from(kept).unwrap_or(i64::MAX);
    let mut ticks = every(COUNT_EVERY);
    loop {
        ticks.tick().await;
        compact_up_to(api, api.store.revision() - kept).await;
    }
}

async fn by_time(api: &Api, time: Duration) {
    let (file, began) = (api.disk.folder().join(FILE), Instant::now());
    let mut notes = fs::read_to_string(&file)
        .map_or_else(|_none| Timeline::default(), |text| Timeline::read(&text, since_1970()));
    let mut ticks = every(time.min(HOUR) / NOTES);
    loop {
        ticks.tick().await;
        let now = milliseconds(began.elapsed());
        if notes.note(now, api.store.revision()) {
            keep(&file, notes.write(now, since_1970())).await;
        }
        if let Some(revision) = notes.newest_at(now.saturating_sub(milliseconds(time))) {
            compact_up_to(api, revision).await;
        }
    }
}

fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn since_1970() -> i64 {
    milliseconds(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Without the file, history stays longer after the next start.
async fn keep(file: &Path, text: String) {
    let file = file.to_owned();
    let kept = tokio::task::spawn_blocking(move || replace(&file, &text)).await;
    if let Err(error) = kept.map_err(io::Error::other).flatten() {
        tracing::debug!(%error, "it was not noted how old revisions are");
    }
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(new, file)
}

async fn compact_up_to(api: &Api, revision: i64) {
    let is_new = api.store.compacted().is_ok_and(|compacted| revision > compacted);
    if !is_new || !api.leads() || revision > api.store.revision() {
        return;
    }
    let compaction = Proposal::Compaction(CompactionRequest { revision, physical: false });
    match api.propose(Caller::default(), compaction).await {
        Ok(_) => tracing::info!(revision, "history is compacted"),
        Err(status) => tracing::debug!(%status, revision, "history was not compacted; it is tried again"),
    }
}
