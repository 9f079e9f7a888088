//! Writes, rotates, expires and reads the access log files of a node.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use fiberlb_proto::v1::AccessLogEntry;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::{sync::mpsc, task::spawn_blocking, time::interval};

use super::Batch;

/// A file that has not been written for this long is deleted.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);
const EXPIRE_INTERVAL: Duration = Duration::from_secs(3_600);
/// The block size for reading backwards. It must be much larger than the longest line.
const READ_BYTES: u64 = 256 << 10;
/// Workers flush once a second, so lines are out of order by less than this.
const DISORDER_MAX: Duration = Duration::from_secs(2);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

#[derive(Debug, Clone)]
pub(crate) struct LogFiles {
    dir: PathBuf,
    bytes_max: u64,
}

impl LogFiles {
    pub(crate) fn new(data_dir: &Path, bytes_max: u64) -> Self {
        Self { dir: data_dir.join("access-logs"), bytes_max }
    }

    /// A project's current file and the one before it.
    fn paths(&self, project: &str) -> [PathBuf; 2] {
        ["log", "log.1"]
            .map(|extension| self.dir.join(format!("{}.{extension}", utf8_percent_encode(project, ESCAPED))))
    }

    pub(super) async fn run(self, mut batches: mpsc::Receiver<Batch>, dropped: Counter) {
        let mut expiry = interval(EXPIRE_INTERVAL);
        let mut is_failing = false;
        loop {
            let files = self.clone();
            let dropped = dropped.clone();
            let work = tokio::select! {
                batch = batches.recv() => match batch {
                    Some(batch) => spawn_blocking(move || files.append(&batch).inspect_err(|_| _ = dropped.inc_by(batch.count()))),
                    None => return,
                },
                _ = expiry.tick() => spawn_blocking(move || files.expire()),
            };
            let outcome = work.await.unwrap_or_else(|panic| Err(panic.into()));
            if !is_failing && let Err(error) = &outcome {
                tracing::warn!(%error, folder = %self.dir.display(), "could not write the access log");
            }
            is_failing = outcome.is_err();
        }
    }

    /// Opens the file for each batch: after a reload, two processes append to it and rotate it.
    fn append(&self, batch: &Batch) -> io::Result<()> {
        let [current, previous] = self.paths(&batch.project);
        match fs::metadata(&current) {
            Ok(metadata) if metadata.len() >= self.bytes_max => fs::rename(&current, previous)?,
            Ok(_) => {}
            Err(_missing) => fs::create_dir_all(&self.dir)?,
        }
        let mut file = File::options().create(true).read(true).append(true).mode(0o640).open(current)?;
        // A crash or a full disk may have left half a line.
        let mut last = *b"\n";
        file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        file.write_all(&batch.lines)
    }

    fn expire(&self) -> io::Result<()> {
        for file in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            if file.metadata()?.modified()?.elapsed().is_ok_and(|age| age > RETENTION) {
                fs::remove_file(file.path())?;
            }
        }
        Ok(())
    }

    /// The last entries of these listeners, newest first. Blocks.
    pub(crate) fn tail(
        &self,
        project: &str,
        listeners: &BTreeSet<String>,
        limit: usize,
    ) -> io::Result<Vec<AccessLogEntry>> {
        // Lines begin with their time, so they sort by it.
        let mut newest = BTreeSet::<String>::new();
        'files: for result in self.paths(project).map(File::open) {
            let file = match result {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            let mut end = file.metadata()?.len();
            while end > 0 {
                let start = end.saturating_sub(READ_BYTES);
                let mut block = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
                file.read_exact_at(&mut block, start)?;
                // The first line may begin before the block, and is read with the next one.
                let partial = memchr::memchr(b'\n', &block).filter(|_| start > 0).unwrap_or_default();
                let text = String::from_utf8_lossy(&block[partial..]);
                for line in text
                    .lines()
                    .rev()
                    .filter(|line| line.ends_with('}') && listeners.contains(leading_field(line, 1)))
                {
                    newest.insert(line.to_owned());
                    if newest.len() > limit {
                        newest.pop_first();
                    }
                }
                let oldest_selected =
                    newest.first().filter(|_| newest.len() == limit).and_then(|line| time_of(line));
                if oldest_selected
                    .zip(text.lines().find_map(time_of))
                    .is_some_and(|(selected, block_start)| selected - block_start > DISORDER_MAX)
                {
                    break 'files;
                }
                end = start + partial as u64;
            }
        }
        Ok(newest.iter().rev().filter_map(|line| parse(line)).collect())
    }
}

/// The time (0) or the listener (1), which precede any text from the client.
fn leading_field(line: &str, index: usize) -> &str {
    line.split('"').nth(4 * index + 3).unwrap_or_default()
}

fn time_of(line: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(leading_field(line, 0), &Rfc3339).ok()
}

fn parse(line: &str) -> Option<AccessLogEntry> {
    let fields: Value = serde_json::from_str(line).ok()?;
    let text = |name: &str| fields[name].as_str().unwrap_or_default().to_owned();
    Some(AccessLogEntry {
        time: text("time"),
        node: String::new(),
        listener_id: text("listener_id"),
        client: text("client"),
        method: text("method"),
        host: text("host"),
        path: text("path"),
        referer: text("referer"),
        user_agent: text("user_agent"),
        member: text("member"),
        error: text("error"),
        status: fields["status"].as_u64()?.try_into().ok()?,
        bytes_in: fields["bytes_in"].as_u64()?,
        bytes_out: fields["bytes_out"].as_u64()?,
        duration_us: fields["duration_us"].as_u64()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_has_no_gaps_across_blocks_rotation_and_torn_lines() {
        let dir = tempfile::tempdir().unwrap();
        let files = LogFiles::new(dir.path(), 2 * READ_BYTES);
        // Out of order, as several workers write them.
        for number in (0..20_000).map(|number| number ^ 15) {
            let time = format!("2026-01-01T00:00:{:02}.{:03}Z", number / 1_000, number % 1_000);
            let rest = r#""status":200,"bytes_in":0,"bytes_out":0"#;
            let lines = format!(
                "{{\"time\":\"{time}\",\"listener_id\":\"{}\",{rest},\"duration_us\":{number}}}\n{{\"ti",
                number % 2
            );
            files.append(&Batch { project: "shop".to_owned(), lines: lines.into() }).unwrap();
        }
        let tail = |project, limit| files.tail(project, &["1".to_owned()].into(), limit).unwrap();
        let entries = tail("shop", usize::MAX);
        assert!((2_100..4_600).contains(&entries.len()), "{}", entries.len());
        assert!(
            entries[..entries.len() - 8]
                .iter()
                .zip((0..20_000).rev().step_by(2))
                .all(|(entry, number)| entry.duration_us == number)
        );
        assert_eq!(tail("shop", 3), entries[..3]);
        assert_eq!(tail("../access-logs/shop", 3), []);
    }
}
