//! Concurrent downloads of a large file. Figures are per MiB. There are few samples, so the slowest download
//! is reported as the 99th percentile.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use super::peers::Server;
use crate::{bench::Measurement, process::install_hint};

/// The size of [`FILE`].
pub(super) const FILE_MIB: u32 = 128;
pub(super) const FILE: &str = "file";
const FILES: u32 = 16;
pub(super) const CONCURRENCY: u32 = 4;

/// Runs one round of downloads through a balancer.
pub(super) async fn load(server: &Server) -> Result<Measurement> {
    let cpu_before_s = server.cpu_s()?;
    let started = Instant::now();
    let url = format!("http://127.0.0.1:{}/{FILE}", server.port);
    let mut curl = Command::new("taskset");
    curl.args(["-c", "1", "curl", "--silent", "--show-error", "--fail", "--parallel"]);
    curl.args(["--parallel-max", &CONCURRENCY.to_string(), "--header", "Connection: close"]);
    curl.args(["--write-out", "%{time_total}\\n"]);
    for _ in 0..FILES {
        curl.args(["--output", "/dev/null", &url]);
    }
    let output = curl.kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("cannot run taskset{}", install_hint("taskset")))?;
    ensure!(output.status.success(), "curl: {}", String::from_utf8_lossy(&output.stderr));
    let cpu_s = server.cpu_s()? - cpu_before_s;
    let elapsed_s = started.elapsed().as_secs_f64();

    let stdout = String::from_utf8_lossy(&output.stdout);
    let mut times_s = stdout.lines().map(str::parse::<f64>).collect::<Result<Vec<_>, _>>()?;
    times_s.sort_by(f64::total_cmp);
    let median_s = times_s.get(times_s.len() / 2).context("curl printed no transfer times")?;
    let slowest_s = times_s.last().unwrap_or(median_s);
    let mib = f64::from(FILE_MIB * FILES);
    Ok(Measurement {
        rate: mib / elapsed_s,
        p50_us: median_s * 1e6 / f64::from(FILE_MIB),
        p99_us: slowest_s * 1e6 / f64::from(FILE_MIB),
        cpu_us: cpu_s * 1e6 / mib,
        ..Measurement::default()
    })
}
