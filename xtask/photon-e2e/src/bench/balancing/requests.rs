//! Small plaintext requests. The load generator is `wrk`, which has low overhead and is independent of our
//! code.

use std::fs;

use anyhow::{Context as _, Result, bail};
use tempfile::NamedTempFile;
use tokio::process::Command;

use super::peers::Server;
use crate::{
    bench::Measurement,
    process::install_hint,
    wrk::{SCRIPT, WrkSummary},
};

/// Runs one round against a balancer. Any failed request is an error.
pub(super) async fn load(
    server: &Server,
    options: &[&str],
    clients: u32,
    seconds: u64,
) -> Result<Measurement> {
    let script = NamedTempFile::new()?;
    fs::write(script.path(), SCRIPT)?;
    let cpu_before_s = server.cpu_s()?;
    let output = Command::new("taskset")
        .args(["-c", "1", "wrk", "--threads", "1", "--timeout", "10s", "--script"])
        .arg(script.path())
        .args(["--connections", &clients.to_string(), "--duration", &format!("{seconds}s")])
        .args(options)
        .arg(format!("http://127.0.0.1:{}/", server.port))
        .kill_on_drop(true)
        .output()
        .await
        .with_context(|| format!("cannot run taskset{}", install_hint("taskset")))?;
    let cpu_s = server.cpu_s()? - cpu_before_s;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("wrk exited with {}{}: {stderr}{stdout}", output.status, install_hint("wrk"));
    }
    let report = WrkSummary::parse(&stdout)?;
    Ok(Measurement {
        rate: report.requests * 1e6 / report.us,
        p50_us: report.p50_us,
        p99_us: report.p99_us,
        cpu_us: cpu_s * 1e6 / report.requests,
        ..Measurement::default()
    })
}
