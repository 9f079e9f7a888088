//! Migration progress for the terminal, status queries and Prometheus. All derive from [`Status`], which any process can read.

use std::{fs, io::IsTerminal as _, path::Path, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use metadata_store::migrate::{MigrateError, Migration, Phase, Report, Status};
use photon_runtime::errors::chain;
use prometheus_client::{encoding::text::encode, metrics::gauge::ConstGauge, registry::Registry};
use serde::Serialize;
use tokio::time::sleep;

use crate::output::{Row, remark};

/// How often a move under way is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Marks of a bar in a table.
const MARKS: u64 = 10;

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct StatusRow(pub(super) Status);

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] =
        &["SERVICE", "PHASE", "COPIED", "CHAINFIRE", "FLAREDB", "A SECOND", "BEHIND", "LEFT", "MOVED BY"];

    fn cells(&self) -> Vec<String> {
        let Status { service, phase, paused, source_records, target_records, report, left_ms, .. } = &self.0;
        let of_report = |cell: fn(&Report) -> String| report.as_ref().map_or_else(|| "-".to_owned(), cell);
        vec![
            service.clone(),
            if *paused { format!("{phase}, paused") } else { phase.to_string() },
            percent(&self.0).map_or_else(|| "-".to_owned(), bar),
            source_records.to_string(),
            target_records.to_string(),
            of_report(|report| report.records_per_s.to_string()),
            of_report(lag),
            left_ms.map_or_else(|| "-".to_owned(), seconds),
            of_report(|report| report.by.clone()),
        ]
    }
}

/// How much is copied, while records are.
fn percent(status: &Status) -> Option<u64> {
    let Status { phase, source_records, target_records, .. } = status;
    let all = (*source_records).max(1);
    (*phase == Phase::Copying).then(|| 100 * target_records.min(&all) / all)
}

fn bar(percent: u64) -> String {
    let mark = |at: u64| if at * 100 < percent * MARKS { '#' } else { '.' };
    format!("{} {percent} %", (0..MARKS).map(mark).collect::<String>())
}

fn lag(report: &Report) -> String {
    format!("{} revisions, {} ms", report.lag_revisions, report.lag_ms)
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", Duration::from_millis(ms).as_secs_f64())
}

/// Shows how far a move is until some work on it has ended.
pub(super) async fn shown<T>(
    migration: &Migration,
    metrics: Option<&Path>,
    work: impl Future<Output = Result<T, MigrateError>>,
) -> Result<T, MigrateError> {
    let mut screen = Screen::new();
    let show = async {
        loop {
            match migration.status().await {
                Ok(status) => {
                    screen.show(&status);
                    if let Some(Err(error)) = metrics.map(|file| write(file, &status)) {
                        remark(&format!("the metrics cannot be written: {error}"));
                    }
                }
                Err(error) if error.is_passing() => {
                    screen.wait(format!("waiting: {}; see photon status", chain(&error)));
                }
                // It ends the work as well, which says so.
                Err(_) => {}
            }
            sleep(LOOK_EVERY).await;
        }
    };
    tokio::select! {
        done = Box::pin(work) => done,
        never = show => never,
    }
}

/// A bar on a terminal, and lines elsewhere.
struct Screen {
    bar: Option<ProgressBar>,
    /// What the last line was about.
    told: Option<(Phase, bool, Option<u64>)>,
    /// What was waited for last.
    waits: String,
}

impl Screen {
    fn new() -> Screen {
        let bar = std::io::stderr().is_terminal().then(|| ProgressBar::new(0));
        let style = ProgressStyle::with_template("{spinner} {wide_bar} {pos}/{len}\n{msg}");
        if let (Some(bar), Ok(style)) = (&bar, style) {
            bar.set_style(style);
            bar.enable_steady_tick(Duration::from_millis(120));
        }
        Screen { bar, told: None, waits: String::new() }
    }

    fn wait(&mut self, words: String) {
        self.told = None;
        match &self.bar {
            Some(bar) => bar.set_message(words),
            None if self.waits == words => {}
            None => {
                remark(&words);
                self.waits = words;
            }
        }
    }

    fn show(&mut self, status: &Status) {
        self.waits.clear();
        if let Some(bar) = &self.bar {
            bar.set_length(status.source_records);
            bar.set_position(status.target_records.min(status.source_records));
            bar.set_message(words(status));
            return;
        }
        // One line for each tenth that is copied.
        let now = Some((status.phase, status.paused, percent(status).map(|percent| percent / 10)));
        if self.told != now {
            remark(&words(status));
            self.told = now;
        }
    }
}

fn words(status: &Status) -> String {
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
        Phase::Returning => "going back to ChainFire".to_owned(),
        Phase::Completed => "removing the copies in ChainFire".to_owned(),
    }
}

/// Replaces a file of metrics, so that nobody reads half of one.
fn write(file: &Path, status: &Status) -> std::io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, metrics(status).map_err(std::io::Error::other)?)?;
    fs::rename(new, file)
}

fn metrics(status: &Status) -> Result<String, std::fmt::Error> {
    let labels = [("service", status.service.clone()), ("phase", status.phase.to_string())];
    let labels = labels.map(|(name, value)| (name.into(), value.into()));
    let mut registry = Registry::with_prefix_and_labels("photon_migrate", labels.into_iter());
    let mut gauge =
        |name: &str, help: &str, figure: u64| registry.register(name, help, ConstGauge::new(figure));
    gauge("source_records", "Records in ChainFire", status.source_records);
    gauge("target_records", "Records in FlareDB", status.target_records);
    gauge("paused", "1 while the move is paused", status.paused.into());
    gauge("left_ms", "Estimated remaining copy time", status.left_ms.unwrap_or(0));
    if let Some(report) = &status.report {
        gauge("records_per_second", "Records copied per second", report.records_per_s);
        gauge("lag_revisions", "Revisions by which the following cluster lags", report.lag_revisions);
        gauge("lag_ms", "Time for which the following cluster has lagged", report.lag_ms);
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
    fn people_and_prometheus_are_told_the_same() {
        let line = "copied 25 of 100; 50 a second, 1.5 s left; behind: 3 revisions, 40 ms";
        assert_eq!(words(&status()), line);
        let row =
            "flashdns  copying  ###....... 25 %  100  25  50  3 revisions, 40 ms  1.5 s  process 7 on db1";
        assert_eq!(StatusRow(status()).cells().join("  "), row);
        let metrics = metrics(&status()).unwrap();
        let lag = r#"photon_migrate_lag_revisions{service="flashdns",phase="copying"} 3"#;
        assert!(metrics.lines().any(|line| line == lag), "{metrics}");
    }
}
