//! `photon storage doctor`: checks for lost and orphaned data.
//!
//! The command has no overall timeout. It waits as long as the server keeps reporting progress.

mod findings;

use std::{
    io::IsTerminal as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};
use lightningstor_proto::v1::{ExamineRequest, ExamineResponse};
use photon_runtime::output::{Output, line, remark};
use tokio::time::timeout;
use tonic::{Request, Status};

use self::findings::{rows, summarize_problems, to_json};
use crate::connect::LightningStor;

/// How often to print progress when stderr is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// Arguments of `photon storage doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Also read and verify all data, at this rate in MiB/s (256 if no value is given).
    #[arg(
        long,
        value_name = "MIB_PER_S",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "256",
        value_parser = clap::value_parser!(u64).range(1..=1_000_000)
    )]
    data: Option<u64>,
}

/// Runs the check and prints the findings. Fails after printing if any data is lost or orphaned.
pub(super) async fn run(
    doctor: &Doctor,
    client: &LightningStor,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let read_bytes_per_s = doctor.data.unwrap_or(0) << 20;
    let response = examine(read_bytes_per_s, client, Duration::from_secs(timeout_s)).await;
    let response = response.context("could not check the data")?;
    let findings = response.findings.clone().unwrap_or_default();
    let rows = rows(&findings);
    let problems = summarize_problems(&findings);
    match output {
        Output::Json => line(&serde_json::to_string_pretty(&to_json(&response, &findings))?)?,
        Output::Table if rows.is_empty() => {}
        Output::Table => output.rows(&rows)?,
    }
    let totals = format!("{} objects, {}", HumanCount(response.objects), HumanBytes(response.bytes));
    match output {
        _ if !problems.is_empty() => bail!("{totals}: {}", problems.join(", ")),
        Output::Table => Ok(line(&format!("{totals}: nothing is lost or orphaned."))?),
        Output::Json => Ok(()),
    }
}

/// Streams progress updates until the final response, which carries the findings.
async fn examine(
    read_bytes_per_s: u64,
    client: &LightningStor,
    idle_timeout: Duration,
) -> Result<ExamineResponse, Status> {
    let mut doctor = client.doctor();
    let request = Request::new(ExamineRequest { read_bytes_per_s });
    let mut updates = with_idle_timeout(idle_timeout, doctor.examine(request)).await?.into_inner();
    let mut progress = ProgressDisplay::new();
    while let Some(update) = with_idle_timeout(idle_timeout, updates.message()).await? {
        if update.findings.is_some() {
            progress.finish();
            return Ok(update);
        }
        progress.show(&update);
    }
    Err(Status::unavailable("the server closed the stream without a result"))
}

/// Waits for the server's next response for at most `limit`, the user's `--request-timeout`.
async fn with_idle_timeout<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let seconds = limit.as_secs();
    let timeout_status = |_elapsed| {
        Status::unavailable(format!(
            "no response from the server for {seconds} s; raise --request-timeout to wait longer"
        ))
    };
    timeout(limit, response).await.map_err(timeout_status)?
}

/// Shows progress as a spinner on a terminal, and as a periodic line otherwise.
struct ProgressDisplay {
    bar: Option<ProgressBar>,
    last_printed: Instant,
}

impl ProgressDisplay {
    fn new() -> Self {
        let bar = std::io::stderr().is_terminal().then(ProgressBar::new_spinner);
        if let (Some(bar), Ok(style)) = (&bar, ProgressStyle::with_template("{spinner} {msg}")) {
            bar.set_style(style);
            bar.enable_steady_tick(Duration::from_millis(120));
        }
        Self { bar, last_printed: Instant::now() }
    }

    fn show(&mut self, update: &ExamineResponse) {
        let ExamineResponse { data, objects, bytes, .. } = *update;
        let data = HumanCount(data);
        let objects = HumanCount(objects);
        let bytes = HumanBytes(bytes);
        let message = format!("{data} data items on disks, {objects} objects, {bytes}");
        match &self.bar {
            Some(bar) => bar.set_message(message),
            None if self.last_printed.elapsed() >= PROGRESS_INTERVAL => {
                self.last_printed = Instant::now();
                remark(&message);
            }
            None => {}
        }
    }

    fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
