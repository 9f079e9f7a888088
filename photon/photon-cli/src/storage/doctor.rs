//! `photon storage doctor`: whether anything is lost, and whether anything is left over.
//!
//! The command waits for as long as the server says that it goes on.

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

use self::findings::{fields, rows, wrong};
use crate::connect::LightningStor;

/// How often it is told how far it is where there is no terminal.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// How thoroughly to look.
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

/// Has everything examined, and shows what was found.
///
/// # Errors
/// When something is lost or left over, after it has been shown; or the call's status.
pub(super) async fn run(
    doctor: &Doctor,
    client: &LightningStor,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let read_bytes_per_s = doctor.data.unwrap_or(0) << 20;
    let examined = examine(read_bytes_per_s, client, Duration::from_secs(timeout_s)).await;
    let examined = examined.context("could not check the data")?;
    let findings = examined.findings.clone().unwrap_or_default();
    let (rows, wrong) = (rows(&findings), wrong(&findings));
    match output {
        Output::Json => line(&serde_json::to_string_pretty(&fields(&examined, &findings))?)?,
        Output::Table if rows.is_empty() => {}
        Output::Table => output.rows(&rows)?,
    }
    let all = format!("{} objects, {}", HumanCount(examined.objects), HumanBytes(examined.bytes));
    match output {
        _ if !wrong.is_empty() => bail!("{all}: {}", wrong.join(", ")),
        Output::Table => Ok(line(&format!("{all}: nothing is lost or orphaned."))?),
        Output::Json => Ok(()),
    }
}

/// Waits for the last answer, which has the findings.
async fn examine(
    read_bytes_per_s: u64,
    client: &LightningStor,
    patience: Duration,
) -> Result<ExamineResponse, Status> {
    let mut doctor = client.doctor();
    let request = Request::new(ExamineRequest { read_bytes_per_s });
    let mut news = patient(patience, doctor.examine(request)).await?.into_inner();
    let mut screen = Screen::new();
    while let Some(told) = patient(patience, news.message()).await? {
        if told.findings.is_some() {
            screen.end();
            return Ok(told);
        }
        screen.show(&told);
    }
    Err(Status::unavailable("the server ended the call without an answer"))
}

/// Waits for a word of the server, for as long as the person does.
async fn patient<T>(limit: Duration, word: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let seconds = limit.as_secs();
    let late = |_elapsed| {
        Status::unavailable(format!(
            "no response from the server for {seconds} s; raise --timeout-s to wait longer"
        ))
    };
    timeout(limit, word).await.map_err(late)?
}

/// A line that changes on a terminal, and one now and then elsewhere.
struct Screen {
    bar: Option<ProgressBar>,
    told: Instant,
}

impl Screen {
    fn new() -> Self {
        let bar = std::io::stderr().is_terminal().then(ProgressBar::new_spinner);
        if let (Some(bar), Ok(style)) = (&bar, ProgressStyle::with_template("{spinner} {msg}")) {
            bar.set_style(style);
            bar.enable_steady_tick(Duration::from_millis(120));
        }
        Self { bar, told: Instant::now() }
    }

    fn show(&mut self, told: &ExamineResponse) {
        let ExamineResponse { data, objects, bytes, .. } = *told;
        let (data, objects, bytes) = (HumanCount(data), HumanCount(objects), HumanBytes(bytes));
        let words = format!("{data} data items on disks, {objects} objects, {bytes}");
        match &self.bar {
            Some(bar) => bar.set_message(words),
            None if self.told.elapsed() >= TOLD_EVERY => {
                self.told = Instant::now();
                remark(&words);
            }
            None => {}
        }
    }

    fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
