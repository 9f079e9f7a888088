//! Generates HTTP load with `wrk`, which is cheap to run and independent of our code.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use serde::Deserialize;

use crate::{process::Process, wait::wait_for};

/// Makes `wrk` print its results as JSON on the last line.
pub(crate) const SCRIPT: &str = r#"
function done(summary, latency, requests)
    local errors = summary.errors
    local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
    io.write(string.format('{"requests":%d,"us":%d,"p50_us":%d,"p99_us":%d,"failed":%d}\n',
        summary.requests, summary.duration, latency:percentile(50), latency:percentile(99), failed))
end
"#;
/// Delays each request by 20 ms, to leave CPU time for other processes.
const PAUSE: &str = "function delay() return 20 end\n";
/// On SIGINT, `wrk` stops at once and prints its results.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The results of a `wrk` run.
#[derive(Debug, Deserialize)]
pub(crate) struct WrkSummary {
    pub(crate) requests: f64,
    pub(crate) us: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    failed: u64,
}

impl WrkSummary {
    /// Parses the output of [`SCRIPT`]. Fails if any request failed or none was sent.
    pub(crate) fn parse(output: &str) -> Result<Self> {
        let last = output.lines().last().unwrap_or_default();
        let summary: Self =
            serde_json::from_str(last).with_context(|| format!("wrk has printed {output}"))?;
        ensure!(summary.failed == 0 && summary.requests > 0.0, "requests failed: {output}");
        Ok(summary)
    }
}

/// `wrk` running in the background.
#[derive(Debug)]
pub(crate) struct Load {
    process: Process,
    log: PathBuf,
}

impl Load {
    /// Starts sending requests to `url`. The script and the log are named after `name`.
    pub(crate) fn start(dir: &Path, name: &str, url: &str) -> Result<Self> {
        let script = dir.join(format!("{name}.lua"));
        let log = dir.join(format!("{name}.log"));
        fs::write(&script, [PAUSE, SCRIPT].concat())?;
        let script = script.display().to_string();
        #[rustfmt::skip]
        let args = [
            "--threads", "1", "--connections", "16", "--timeout", "10s", "--duration", "600s", "--script", &script, url,
        ];
        Ok(Self { process: Process::start("wrk", &args, &log)?, log })
    }

    /// Stops `wrk` and returns its results. Fails if any request did.
    pub(crate) async fn finish(mut self) -> Result<WrkSummary> {
        self.process.signal(Signal::SIGINT)?;
        let exit_status = async || self.process.ended().transpose();
        let status = wait_for("wrk to exit", EXIT_TIMEOUT, exit_status).await??;
        let output = fs::read_to_string(&self.log)?;
        ensure!(status.success(), "wrk exited with {status}: {output}");
        WrkSummary::parse(&output)
    }
}
