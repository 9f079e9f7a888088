//! Migration progress for the terminal, status queries and Prometheus. All derive from [`Status`], which any
//! process can read.

use std::{fs, io::IsTerminal as _, path::Path, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use metadata_store::migrate::{MigrateError, Migration, Phase, Report, Status};
use photon_runtime::errors::chain;
use prometheus_client::{encoding::text::encode, metrics::gauge::ConstGauge, registry::Registry};
use serde::Serialize;
use tokio::time::sleep;

use crate::output::{Row, remark};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The width of the progress bar in a table cell, in characters.
const BAR_WIDTH: u64 = 10;

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct StatusRow(pub(super) Status);

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] =
        &["SERVICE", "PHASE", "COPIED", "CHAINFIRE", "FLAREDB", "RECORDS/S", "BEHIND", "LEFT", "MOVED BY"];

    fn cells(&self) -> Vec<String> {
        let Status { service, phase, paused, source_records, target_records, report, left_ms, .. } = &self.0;
        let report_cell = |cell: fn(&Report) -> String| report.as_ref().map_or_else(|| "-".to_owned(), cell);
        vec![
            service.clone(),
            if *paused { format!("{phase}, paused") } else { phase.to_string() },
            percent(&self.0).map_or_else(|| "-".to_owned(), bar),
            source_records.to_string(),
            target_records.to_string(),
            report_cell(|report| report.records_per_s.to_string()),
            report_cell(lag),
            left_ms.map_or_else(|| "-".to_owned(), seconds),
            report_cell(|report| report.by.clone()),
        ]
    }
}

/// Returns the percentage of records copied, or `None` outside the copy phase.
fn percent(status: &Status) -> Option<u64> {
    let Status { phase, source_records, target_records, .. } = status;
    let total = (*source_records).max(1);
    (*phase == Phase::Copying).then(|| 100 * target_records.min(&total) / total)
}

fn bar(percent: u64) -> String {
    let mark = |position: u64| if position * 100 < percent * BAR_WIDTH { '#' } else { '.' };
    format!("{} {percent} %", (0..BAR_WIDTH).map(mark).collect::<String>())
}

fn lag(report: &Report) -> String {
    format!("{} revisions, {} ms", report.lag_revisions, report.lag_ms)
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", Duration::from_millis(ms).as_secs_f64())
}

/// Runs `work` while showing the migration's progress and updating the metrics file, if any.
pub(super) async fn with_progress<T>(
    migration: &Migration,
    metrics: Option<&Path>,
    work: impl Future<Output = Result<T, MigrateError>>,
) -> Result<T, MigrateError> {
    let mut display = ProgressDisplay::new();
    let show = async {
        loop {
            match migration.status().await {
                Ok(status) => {
                    display.show(&status);
                    if let Some(Err(error)) = metrics.map(|file| write_metrics(file, &status)) {
                        remark(&format!("the metrics cannot be written: {error}"));
                    }
                }
                Err(error) if error.is_transient() => {
                    display.show_waiting(format!("waiting: {}; see photon status", chain(&error)));
                }
                // A permanent error also fails `work`, which reports it.
                Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = Box::pin(work) => result,
        never = show => never,
    }
}

/// Shows a progress bar on a terminal, and progress lines otherwise.
struct ProgressDisplay {
    bar: Option<ProgressBar>,
    /// The phase, paused flag and tenths copied when the last line was printed.
    last_state: Option<(Phase, bool, Option<u64>)>,
    /// The last waiting message, so that it is not repeated.
    last_wait_message: String,
}

impl ProgressDisplay {
    fn new() -> ProgressDisplay {
        let bar = std::io::stderr().is_terminal().then(|| ProgressBar::new(0));
        let style = ProgressStyle::with_template("{spinner} {wide_bar} {pos}/{len}\n{msg}");
        if let (Some(bar), Ok(style)) = (&bar, style) {
            bar.set_style(style);
            bar.enable_steady_tick(Duration::from_millis(120));
        }
        ProgressDisplay { bar, last_state: None, last_wait_message: String::new() }
    }

    fn show_waiting(&mut self, message: String) {
        self.last_state = None;
        match &self.bar {
            Some(bar) => bar.set_message(message),
            None if self.last_wait_message == message => {}
            None => {
                remark(&message);
                self.last_wait_message = message;
            }
        }
    }

    fn show(&mut self, status: &Status) {
        self.last_wait_message.clear();
        if let Some(bar) = &self.bar {
            bar.set_length(status.source_records);
            bar.set_position(status.target_records.min(status.source_records));
            bar.set_message(status_message(status));
            return;
        }
        // Print one line per 10 % copied.
        let state = Some((status.phase, status.paused, percent(status).map(|percent| percent / 10)));
        if self.last_state != state {
            remark(&status_message(status));
            self.last_state = state;
        }
    }
}

fn status_message(status: &Status) -> String {
    let Status { service, phase, paused, source_records, target_records, report, left_ms, .. } = status;
    match phase {
        Phase::Untouched => format!("{source_records} records to copy"),
        Phase::Copying if *paused => format!("paused; continue with photon migrate resume {service}"),
        Phase::Copying => {
            let rate = report.as_ref().map(|report| format!("; {} a second", report.records_per_s));
            let left = left_ms.map(|ms| format!(", {} left", seconds(ms)));
            let lag = report.as_ref().map(|report| format!("; behind: {}", lag(report)));
            let figures = [rate, left, lag].into_iter().flatten().collect::<String>();
            format!("copied {target_records} of {source_records}{figures}")
        }
        Phase::Closed => "ChainFire is closed; the last changes follow".to_owned(),
        Phase::Moved => format!(
            "moved: FlareDB serves {target_records} records, and ChainFire is kept up to date; end with photon migrate \
             complete {service}, or rollback {service}"
        ),
        Phase::Returning => "rolling back to ChainFire".to_owned(),
        Phase::Completed => "removing the copies in ChainFire".to_owned(),
    }
}

/// Replaces the metrics file atomically, so that a collector never reads a partial one.
fn write_metrics(file: &Path, status: &Status) -> std::io::Result<()> {
    let temp_file = file.with_extension("new");
    fs::write(&temp_file, encode_metrics(status).map_err(std::io::Error::other)?)?;
    fs::rename(temp_file, file)
}

fn encode_metrics(status: &Status) -> Result<String, std::fmt::Error> {
    let labels = [("service", status.service.clone()), ("phase", status.phase.to_string())];
    let labels = labels.map(|(name, value)| (name.into(), value.into()));
    let mut registry = Registry::with_prefix_and_labels("photon_migrate", labels.into_iter());
    let mut gauge =
        |name: &str, help: &str, value: u64| registry.register(name, help, ConstGauge::new(value));
    gauge("source_records", "Records in ChainFire", status.source_records);
    gauge("target_records", "Records in FlareDB", status.target_records);
    gauge("paused", "1 while the migration is paused", status.paused.into());
    gauge("left_ms", "Estimated remaining copy time", status.left_ms.unwrap_or(0));
    if let Some(report) = &status.report {
        gauge("records_per_second", "Records copied per second", report.records_per_s);
        gauge("lag_revisions", "Replication lag between the clusters, in revisions", report.lag_revisions);
        gauge("lag_ms", "Replication lag between the clusters, in milliseconds", report.lag_ms);
        gauge(
            "pace_percent",
            "The share of time that the migration spends copying",
            report.pace_percent.into(),
        );
    }
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Status {
        Status {
            service: "flashdns".to_owned(),
            phase: Phase::Copying,
            paused: false,
            report: Some(Report {
                by: "process 7 on db1".to_owned(),
                records_per_s: 50,
                lag_revisions: 3,
                lag_ms: 40,
                pace_percent: 100,
            }),
            left_ms: Some(1_500),
            source_records: 100,
            source_revision: 9,
            target_records: 25,
            target_revision: 6,
        }
    }

    #[test]
    fn status_renders_as_line_row_and_metrics() {
        let line = "copied 25 of 100; 50 a second, 1.5 s left; behind: 3 revisions, 40 ms";
        assert_eq!(status_message(&status()), line);
        let row =
            "flashdns  copying  ###....... 25 %  100  25  50  3 revisions, 40 ms  1.5 s  process 7 on db1";
        assert_eq!(StatusRow(status()).cells().join("  "), row);
        let metrics = encode_metrics(&status()).unwrap();
        let lag = r#"photon_migrate_lag_revisions{service="flashdns",phase="copying"} 3"#;
        assert!(metrics.lines().any(|line| line == lag), "{metrics}");
    }
}
