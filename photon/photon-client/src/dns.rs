//! Follows the import of a zone, as long as the server keeps reporting progress.

use std::{
    io::IsTerminal as _,
    time::{Duration, Instant},
};

use flashdns_proto::v1;
use indicatif::{ProgressBar, ProgressStyle};
use photon_runtime::output::remark;
use tokio::time::timeout;
use tonic::{Status, Streaming};

/// The interval between progress lines when stderr is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Shows an import's progress, and returns its final message.
pub async fn follow(
    mut updates: Streaming<v1::ImportZoneFileResponse>,
    idle_timeout: Duration,
) -> Result<v1::ImportZoneFileResponse, Status> {
    let mut progress = ImportProgress::new();
    loop {
        match with_timeout(idle_timeout, updates.message()).await? {
            Some(message) if message.zone.is_some() => {
                progress.finish();
                return Ok(message);
            }
            Some(message) => progress.show(message.stored, message.record_sets),
            None => {
                return Err(Status::unknown("the server closed the stream without a result"));
            }
        }
    }
}

/// Awaits a server response, failing with `DEADLINE_EXCEEDED` after `limit`.
pub async fn with_timeout<T>(
    limit: Duration,
    future: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let timeout_error = |_elapsed| {
        let seconds = limit.as_secs();
        Status::deadline_exceeded(format!(
            "no response from the server for {seconds} s; increase --request-timeout to wait longer"
        ))
    };
    timeout(limit, future).await.map_err(timeout_error)?
}

/// Shows a progress bar on a terminal, and periodic progress lines otherwise.
struct ImportProgress {
    bar: Option<ProgressBar>,
    last_report: Instant,
}

impl ImportProgress {
    fn new() -> ImportProgress {
        let bar = std::io::stderr().is_terminal().then(|| ProgressBar::new(0));
        let style = ProgressStyle::with_template("{spinner} {wide_bar} {pos}/{len} record sets");
        if let (Some(bar), Ok(style)) = (&bar, style) {
            bar.set_style(style);
            bar.enable_steady_tick(Duration::from_millis(120));
        }
        ImportProgress { bar, last_report: Instant::now() }
    }

    fn show(&mut self, stored: u64, total: u64) {
        match &self.bar {
            Some(bar) => {
                bar.set_length(total);
                bar.set_position(stored);
            }
            None if self.last_report.elapsed() >= PROGRESS_INTERVAL => {
                self.last_report = Instant::now();
                remark(&if total == 0 {
                    "the server is reading the zone".to_owned()
                } else {
                    format!("{stored} of {total} record sets are stored")
                });
            }
            None => (),
        }
    }

    fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
