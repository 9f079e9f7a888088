//! Compares FlashDNS with an echo responder, Knot, NSD and BIND on a zone of 100,000 records.
//!
//! All servers run on one core in a dedicated network namespace, and are loaded one at a time.

mod changes;
mod peers;
mod zone;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use tokio::process::Command;

use super::{Measurement, Options, Row, udp::BlastReport};
use crate::process::install_hint;

const CHANGES_TIMEOUT: Duration = Duration::from_secs(90);
/// Queries in flight: the generator's sockets times their window.
const IN_FLIGHT: u32 = 512;

/// Measures every server with each query set, FlashDNS under concurrent zone changes, and then FlashDNS and
/// Knot with a signed zone.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let records = zone::write(dir.path())?;
    tracing::info!(records, "zone written");
    let servers = peers::start_all(dir.path()).await?;
    let mut rows = Vec::new();
    let is_selected = |set: &&str| set.contains(&options.filter);
    for set in ["mix", "nx"].into_iter().filter(is_selected) {
        rows.extend(compare(&servers, dir.path(), set, options).await?);
        rows.push(measure_under_changes(&servers, dir.path(), set, options).await?);
    }
    let servers = peers::sign(servers, dir.path()).await?;
    for set in ["mix-signed", "nx-signed"].into_iter().filter(is_selected) {
        rows.extend(compare(&servers, dir.path(), set, options).await?);
    }
    Ok(rows)
}

/// Loads each server with one query set, and compares FlashDNS with each peer.
async fn compare(servers: &[peers::Server], dir: &Path, set: &str, options: &Options) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut samples: Vec<Vec<Measurement>> = vec![Vec::new(); servers.len()];
    for round in 0..options.rounds {
        for (server, server_samples) in servers.iter().zip(&mut samples) {
            tracing::info!(set, round, server = server.name, "measuring");
            server_samples.push(load(server, dir, set, options.seconds).await?);
        }
    }
    let (our_samples, peer_samples) = samples.split_first().context("no server was started")?;
    for (server, server_samples) in servers.iter().skip(1).zip(peer_samples) {
        rows.push(Row::from_rounds(set, server.name, IN_FLIGHT, our_samples, server_samples));
    }
    Ok(rows)
}

/// Runs one round against `server`, with the load generator on a separate core.
async fn load(server: &peers::Server, dir: &Path, set: &str, seconds: u64) -> Result<Measurement> {
    let cpu_before_s = server.cpu_s()?;
    let output = Command::new("taskset")
        .args(["-c", "1"])
        .arg(std::env::current_exe()?)
        .args(["dns-blast", &format!("127.0.0.1:{}", server.port)])
        .arg(dir.join(format!("{set}.txt")))
        .arg(seconds.to_string())
        .kill_on_drop(true)
        .output()
        .await
        .with_context(|| format!("cannot run taskset{}", install_hint("taskset")))?;
    if !output.status.success() {
        bail!("the load generator failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    let report: BlastReport = serde_json::from_slice(&output.stdout)?;
    check_rcodes(server, set, &report)?;
    let cpu_s = server.cpu_s()? - cpu_before_s;
    #[expect(clippy::cast_precision_loss, reason = "figures for a table")]
    let cpu_us = cpu_s * 1e6 / report.answers as f64;
    Ok(Measurement {
        rate: report.rate,
        p50_us: report.p50_us,
        p99_us: report.p99_us,
        cpu_us,
        ..Measurement::default()
    })
}

/// Checks that at least 90% of responses have the expected RCODE, so that fast but wrong answers do not
/// count.
fn check_rcodes(server: &peers::Server, set: &str, report: &BlastReport) -> Result<()> {
    if server.name == "echo" {
        return Ok(());
    }
    let (rcode, matching) =
        if set.starts_with("nx") { ("NXDOMAIN", report.nxdomain) } else { ("NOERROR", report.noerror) };
    ensure!(
        report.answers > 0 && matching >= report.answers / 10 * 9,
        "{} answered {rcode} to only {matching} of {} queries of the set {set}",
        server.name,
        report.answers
    );
    Ok(())
}

/// Compares FlashDNS with and without concurrent zone changes.
async fn measure_under_changes(
    servers: &[peers::Server],
    dir: &Path,
    set: &str,
    options: &Options,
) -> Result<Row> {
    let flashdns = servers.first().context("no server was started")?;
    let mut busy = Vec::new();
    let mut quiet = Vec::new();
    for round in 0..options.rounds {
        tracing::info!(set, round, "measuring under changes");
        quiet.push(load(flashdns, dir, set, options.seconds).await?);
        let changes = tokio::time::timeout(CHANGES_TIMEOUT, changes::commit(flashdns, options.seconds));
        let (sample, change_rate) = tokio::join!(load(flashdns, dir, set, options.seconds), changes);
        busy.push(sample?);
        tracing::info!(rate = change_rate??, "changes a second");
    }
    Ok(Row::from_rounds(
        &format!("{set}, {} changes/s", changes::CHANGES_PER_SECOND),
        "quiet",
        IN_FLIGHT,
        &busy,
        &quiet,
    ))
}
